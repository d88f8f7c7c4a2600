"""The commands that change services."""
