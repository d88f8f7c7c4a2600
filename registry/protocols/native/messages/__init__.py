"""Parses request bodies and options, and renders response bodies."""
