"""Locks and elections: acquires and renews a lock, and stops work before it expires."""
