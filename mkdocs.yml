# `make docs` builds the site into site/. docs/generator/ adds the model pages that are not committed, and the pages outside docs/.
site_name: video_features
site_description: Extract timestamped embeddings from video and audio with pretrained models
docs_dir: docs
site_dir: site
strict: true

nav:
  - Home: index.md # README.md
  - Contents: contents.md
  - Start:
      - install.md
      - tutorial.md
      - features/index.md
      - migration.md
  - Extract:
      - inputs.md
      - sampling.md
      - crops-and-colors.md
      - layers.md
      - plugins.md
      - examples.md
      - python.md
      - streaming.md
      - gpu.md
      - runs.md
      - workflows.md
      - speed.md
  - Use:
      - results.md
      - training.md
      - classify.md
      - search.md
      - view.md
      - shots.md
      - speech.md
      - quality.md
      - captions.md
      - duplicates.md
      - evaluate.md
  - Reproduce:
      - recipes.md
      - reproduce.md
      - parity.md
  - Look up: # docs/generator/site_hook.py adds a page for each command and model
      - troubleshooting.md
      - reference/terms.md
      - cli.md
      - api.md
      - settings.md
      - alternatives.md
      - Inputs:
          - reference/folders.md
          - reference/archives.md
          - reference/tables.md
          - reference/media.md
      - Extraction:
          - reference/models.md
          - reference/checkpoints.md
          - reference/sampling.md
          - reference/layers.md
          - reference/speech.md
          - reference/captions.md
      - Your own code:
          - reference/model-api.md
          - reference/model-classes.md
          - reference/model-changes.md
          - reference/python.md
      - Outputs:
          - outputs.md
          - reference/outputs.md
          - reference/updates.md
          - reference/recipes.md
      - Machines:
          - reference/platforms.md
          - reference/runtimes.md
          - reference/runs.md
  - Project:
      - changelog.md
      - upgrading.md
      - security.md
      - contributing.md
      - architecture.md
      - benchmarks.md
      - tests.md
      - parity-tests.md

theme:
  name: material
  font: false # no third-party requests
  features: [navigation.tabs, navigation.top, content.code.copy, toc.follow, search.highlight]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: deep purple
      toggle: { icon: material/weather-night, name: Dark }
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: deep purple
      toggle: { icon: material/weather-sunny, name: Light }

extra_css: [site.css]
exclude_docs: |
  generator/
  *.py
hooks: [docs/generator/site_hook.py]
plugins:
  - search

markdown_extensions:
  - admonition
  - attr_list
  - tables
  - toc: { permalink: true }
  - pymdownx.highlight
  - pymdownx.inlinehilite
  - pymdownx.superfences

validation:
  nav: { omitted_files: warn, not_found: warn, absolute_links: warn }
  links: { not_found: warn, anchors: warn, absolute_links: warn, unrecognized_links: warn }
