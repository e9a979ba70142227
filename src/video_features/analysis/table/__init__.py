"""One row per video, shot, segment or time step, with what the saved features say about it."""
