"""The commands that run an extraction, and that report on its outputs or convert them."""
