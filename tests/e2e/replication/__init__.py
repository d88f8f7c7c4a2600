"""Backups, restores and upgrades of real replicas."""
