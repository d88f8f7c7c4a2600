"""Expires Consul's sessions and our own locks."""
