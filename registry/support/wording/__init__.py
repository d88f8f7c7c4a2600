"""Formats text for people: times, lists and advice, with secrets redacted."""
