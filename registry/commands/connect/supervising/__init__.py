"""Runs a program for `registry run` and `registry lock`, and ends it in time."""
