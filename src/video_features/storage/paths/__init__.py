"""Parses and compares local paths, URLs and paths into archives."""
