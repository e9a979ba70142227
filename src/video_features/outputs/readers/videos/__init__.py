"""Groups outputs by video, and finds a video by its path or ID."""
