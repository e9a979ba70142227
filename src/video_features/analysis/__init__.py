"""Work on saved features: search, tables, classification, duplicate detection and metrics."""
