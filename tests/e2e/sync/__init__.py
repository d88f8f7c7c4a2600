"""Imports, syncs and links between datacenters, as processes."""
