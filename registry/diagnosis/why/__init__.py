"""Builds one replica's response to `registry why`."""
