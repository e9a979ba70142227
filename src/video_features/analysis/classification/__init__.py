"""Train, evaluate and apply a classifier on saved features."""
