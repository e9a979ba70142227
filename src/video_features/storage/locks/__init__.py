"""Coordinates processes that share files or an output folder."""
