"""Reads container files, such as MP4 and Matroska, with FFmpeg."""
