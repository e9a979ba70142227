# `make docs` builds the site into site/. docs/generator/ adds the model pages and the API reference.
site_name: video_features
site_description: Extract timestamped embeddings from video and audio with pretrained models
docs_dir: docs
site_dir: site
strict: true

nav:
  - Home: index.md # README.md
  - Getting started:
      - Installation: install.md
      - Tutorial: tutorial.md
      - Concepts: concepts.md
      - Coming from v-iashin/video_features: migration.md
  - Guides:
      - Use the features: results.md
      - Live streams and services: streaming.md
      - Many videos and clusters: runs.md
      - Keep an index up to date: updating.md
      - Troubleshooting: troubleshooting.md
      - Search and cut: search.md
      - Viewer: view.md
      - Shots and segments: shots.md
      - Speech: speech.md
      - Curate a training set: training-set.md
      - Find duplicates: duplicates.md
      - Train a classifier: classify.md
      - Recipes: recipes.md
      - Reproduce a paper's features: reproduce.md
      - Metrics: scores.md
      - Load your own checkpoint: checkpoints.md
      - Add a model: plugins.md
  - Features: features/index.md # docs/generator/site_hook.py lists the features here
  - Reference:
      - Commands and options: cli.md
      - Inputs: inputs.md
      - Unusual files: media.md
      - Outputs: outputs.md
      - Feature settings: feature-settings.md
      - Frames and time steps: sampling.md
      - Layers and tokens: layers.md
      - Hugging Face models: hugging-face.md
      - Run settings: settings.md
      - Speed and memory: speed.md
      - Analysis commands: commands.md
      - Python API: python.md
      - Python reference: api.md
  - About:
      - Parity: parity.md
      - Alternatives: alternatives.md
      - Measurements: measurements.md
      - Architecture: architecture.md
      - Contributing: contributing.md
      - Changelog: changelog.md
      - Security: security.md

theme:
  name: material
  font: false # no third-party requests
  features: [navigation.sections, navigation.indexes, navigation.top, content.code.copy, toc.follow, search.highlight]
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
