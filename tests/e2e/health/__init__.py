"""Checks and leases at real replicas."""
