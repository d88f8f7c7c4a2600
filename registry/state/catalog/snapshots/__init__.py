"""Writes, reads and compares snapshots of the whole catalog."""
