"""Reads what people write: files, numbers, durations and misspelt names."""
