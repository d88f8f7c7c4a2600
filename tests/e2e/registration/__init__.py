"""Registrations and drains at real replicas."""
