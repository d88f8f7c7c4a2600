"""Releases of a version by the split of its service's policy."""
