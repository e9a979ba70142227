"""The command lines: `video-features`, and the reference tool's `python main.py key=value`."""
