"""Writes, consistent reads and watches of keys and sessions."""
