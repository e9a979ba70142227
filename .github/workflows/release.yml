# A tag such as v0.1.0 publishes that version on PyPI, without a password: the project on PyPI names this workflow and the environment
# `pypi` as a trusted publisher, and the environment on GitHub says who may approve.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

# One release at a time, and none is interrupted.
concurrency:
  group: release

jobs:
  full:
    uses: ./.github/workflows/full.yml

  build:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.14"
      - run: make dist TAG="$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: dist/
          if-no-files-found: error

  # The wheel must reproduce the features that v-iashin/video_features has published.
  parity:
    needs: build
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/setup-python@v7
        with:
          python-version: "3.14"
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: dist/
      - run: python -m pip install uv
      - run: uv pip install --system --torch-backend cpu dist/*.whl
      - run: video-features doctor --published

  publish:
    needs: [full, parity]
    runs-on: ubuntu-latest
    timeout-minutes: 10
    environment: pypi
    permissions:
      id-token: write  # trusted publishing
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: dist/
      - uses: pypa/gh-action-pypi-publish@release/v1
