"""Detection of problems that FFmpeg does not report: encryption, truncation and damage."""
