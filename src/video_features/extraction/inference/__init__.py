"""Groups preprocessed frames and audio into windows and batches, and runs the model on them."""
