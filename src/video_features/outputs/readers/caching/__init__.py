"""Remembers what an output folder's files hold, so that unchanged files are not opened again."""
