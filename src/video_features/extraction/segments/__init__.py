"""Processes a video as one or more time ranges, and pools the embeddings of each range."""
