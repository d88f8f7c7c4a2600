"""Locks at real replicas, by the library and by the command."""
