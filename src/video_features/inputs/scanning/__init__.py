"""Finds the inputs in folders, archives and object storage."""
