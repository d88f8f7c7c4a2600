"""Prints the output of all commands."""
