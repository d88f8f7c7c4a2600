"""Writes, reads and compares whole catalogs. Pure."""
