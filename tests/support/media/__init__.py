"""Videos, audio and archives with known content."""
