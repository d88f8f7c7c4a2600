"""Helpers that keep no state of the registry, for the library and the server alike."""
