"""Caches in the user's cache folder. Deleting a cache changes no result."""
