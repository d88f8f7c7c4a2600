"""Parses input that people write: files, numbers, durations and misspelt names."""
