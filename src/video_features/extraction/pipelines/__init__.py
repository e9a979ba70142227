"""A pipeline computes one feature of one video, from the open source to its `Features`."""
