"""Synthetic checkpoints, and models whose outputs are known."""
