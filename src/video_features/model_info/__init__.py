"""Descriptions of the model families, which can be read without importing a model."""
