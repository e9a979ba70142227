# All that CI leaves out. The weekly workflow and each release call it.
name: Full checks

on:
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

env:
  INSTALLER: uv pip

jobs:
  # Without Debian's packages and PyTorch's CUDA build, the tests of the browser, speech and the CUDA stub are skipped.
  debian:
    strategy:
      fail-fast: false
      matrix:
        targets: [debian-packages test-tools test-all test-firefox, test-servers, test-nfs, smoke-image]
    runs-on: ubuntu-latest
    container:
      image: python:3.14-bookworm
      # buildah mounts file systems, and User-Mode Linux keeps its memory in /dev/shm.
      options: --init --privileged --tmpfs /dev/shm:exec,size=8g
    timeout-minutes: 180
    env:
      UV_NO_CACHE: "1"  # the disk has no room for a second copy of the CUDA libraries
    steps:
      - uses: actions/checkout@v7
      - uses: mamba-org/setup-micromamba@v2
      - run: python -m pip install uv
      - run: make ${{ matrix.targets }}
      - uses: actions/upload-artifact@v7
        if: ${{ !cancelled() }}
        with:
          name: durations-${{ strategy.job-index }}
          path: build/junit/
          if-no-files-found: ignore

  other-pythons:
    strategy:
      fail-fast: false
      matrix:
        include:
          - {python: "3.14", targets: test-tools test-slow}
          - {python: "3.15", targets: test-tools test-slow}
          - {python: "3.15", targets: test-newest}
          - {python: "3.14", targets: resolve}
    runs-on: ubuntu-latest
    timeout-minutes: 90
    env:
      UV_TORCH_BACKEND: cpu  # the small build of PyTorch
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: ${{ matrix.python }}
      - run: python -m pip install uv
      - uses: mamba-org/setup-micromamba@v2
      - run: scripts/debian.sh ffmpeg
      - run: make ${{ matrix.targets }}
