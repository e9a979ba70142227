"""Runs a `VideoModel`, whose own code chooses the frames of a video and its outputs."""
