"""The commands that list models, and that manage checkpoints and caches."""
