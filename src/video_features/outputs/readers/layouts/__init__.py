"""Finds and reads outputs in each layout: arrays with a sidecar file, dataset shards, and bare arrays."""
