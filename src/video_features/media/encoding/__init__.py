"""Encoding and remuxing with PyAV, for clips and previews."""
