"""Locks and elections: wait for a grant, keep it, and give up before the registry."""
