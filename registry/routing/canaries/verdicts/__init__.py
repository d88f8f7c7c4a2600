"""Decides whether a version does worse than the others, and must be rolled back."""
