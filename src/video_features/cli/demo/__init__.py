"""`video-features demo`: embeds three sample videos with CLIP, and finds moments in them by their description."""

from .demo_runner import run_demo
from .demo_videos import packaged_video

__all__ = ["packaged_video", "run_demo"]
