"""Reads the settings from a file and the environment, and checks them by one table."""
