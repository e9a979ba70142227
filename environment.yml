# Installs this clone with conda, mamba or micromamba: conda env create -f environment.yml
name: video_features
channels:
  - conda-forge
  - nodefaults
dependencies:
  - python=3.14  # some extras have no wheels for 3.15
  - pip
  - pip:
      - .[demo,transformers]
