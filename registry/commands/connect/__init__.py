"""The commands that connect programs to the registry."""
