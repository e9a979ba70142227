"""Text encoders and tokenizers that need neither PyTorch nor transformers after their first run."""
