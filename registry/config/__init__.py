"""Reads the settings from a file and the environment, and validates them."""
