"""Supervises the child program of `registry run` and `registry lock`."""
