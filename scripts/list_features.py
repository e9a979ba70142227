"""Prints the built-in features as an output of a GitHub Actions step: `names=["clip", …]`."""

import json

from video_features.models import registry

print(f"names={json.dumps(registry.names())}")
