"""The commands that use saved features and segment tables."""
