"""Output folders with known content, including outputs of earlier releases."""
