"""Handles the writes, consistent reads and watches for keys and sessions."""
