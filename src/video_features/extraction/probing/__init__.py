"""Runs a model on test inputs, to find the form of its outputs and to check its results."""
