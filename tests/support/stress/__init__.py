"""Long randomized checks, which also run as programs."""
