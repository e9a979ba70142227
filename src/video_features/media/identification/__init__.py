"""Identifies a video and its content without decoding it."""
