"""Everything that precedes the first video of a run: checks, downloads and listing. See `prepare_run`."""
