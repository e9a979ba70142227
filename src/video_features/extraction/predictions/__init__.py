"""Class predictions, from a model's own head or from text prompts."""
