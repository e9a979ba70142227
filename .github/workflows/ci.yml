name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

# A newer push to the same branch replaces the run.
concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

env:
  INSTALLER: uv pip
  UV_TORCH_BACKEND: cpu  # the small build of PyTorch
  OMP_WAIT_POLICY: PASSIVE  # as in the Makefile

jobs:
  lint:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.14"
      - run: python -m pip install uv
      - run: make lint resolve

  # The README's `make test`, as a new user gets it.
  bare:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    env:
      INSTALLER: .venv/bin/python -m pip
      PIP_NO_CACHE_DIR: "1"  # the disk has no room for a second copy of the CUDA libraries
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.14"
      - run: scripts/bare_machine.sh make test

  linux:
    strategy:
      fail-fast: false
      matrix:
        include:
          - {python: "3.14", targets: test}
          - {python: "3.15", targets: test}
          - {python: "3.14", targets: test-tools test-slow}
          - {python: "3.15", targets: smoke-newest}
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: ${{ matrix.python }}
      - run: python -m pip install uv
      - uses: mamba-org/setup-micromamba@v2
      - run: scripts/debian.sh ffmpeg
      - run: make ${{ matrix.targets }}
      - uses: actions/upload-artifact@v7
        if: ${{ !cancelled() }}
        with:
          name: durations-${{ matrix.targets }}-${{ matrix.python }}
          path: build/junit/

  # The Makefile assumes POSIX. `make test-windows` runs the same tests under Wine.
  desktop:
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
        python: ["3.14", "3.15"]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: ${{ matrix.python }}
      - run: python -m pip install uv
      - run: uv pip install --system --editable ".[demo,dev]"
      - run: pytest --dist loadscope --numprocesses 2 -m "not slow and not downloads"
      - run: pytest tests/platforms

  lowest:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.14"
      - run: make test-lowest

  docs:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.14"
      - run: python -m pip install uv
      - run: make docs

  build:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.14"
      - run: make dist
