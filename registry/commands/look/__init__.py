"""The commands that look at services."""
