"""Sinks with real or emulated servers."""
