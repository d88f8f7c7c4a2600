"""Divides a replica's memory, and the time of its event loop, among their users."""
