"""Picks, breakers and canaries at real replicas."""
