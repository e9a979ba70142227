"""Where a video's data comes from: a path, a URL, a folder of images, memory or a live input."""
