# Catches what changes outside this repository: new releases of the dependencies, and checkpoints that move.
# Also runs the checks that CI leaves out.
name: Weekly

on:
  schedule:
    - cron: "17 4 * * 1"
  workflow_dispatch:

permissions:
  contents: read

env:
  INSTALLER: uv pip
  UV_TORCH_BACKEND: cpu  # the small build of PyTorch

jobs:
  full:
    uses: ./.github/workflows/full.yml

  features:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.14"
      - run: python -m pip install uv
      - run: uv pip install --system .
      - id: list
        run: python scripts/list_features.py >> "$GITHUB_OUTPUT"

  # One job for each feature: together, the checkpoints would not fit on a runner's disk.
  doctor:
    needs: features
    strategy:
      fail-fast: false
      matrix:
        feature: ${{ fromJSON(needs.features.outputs.names) }}
    runs-on: ubuntu-latest
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.14"
      - run: python -m pip install uv
      - run: make doctor FEATURE="$FEATURE"
        env:
          FEATURE: ${{ matrix.feature }}

  published-figures:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.14"
      - run: python -m pip install uv
      - run: make test-published

  published-macos:
    runs-on: macos-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.14"
      - run: python -m pip install uv
      - run: uv pip install --system .
      - run: video-features doctor --published --device cpu  # in a virtual machine, MPS may not be able to allocate memory
