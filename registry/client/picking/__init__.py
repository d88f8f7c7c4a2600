"""Picks an instance from a list, and learns from the result of each try."""
