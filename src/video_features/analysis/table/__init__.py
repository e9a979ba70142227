"""Summarize saved features as a table, with one row per video, shot, segment or time step."""
