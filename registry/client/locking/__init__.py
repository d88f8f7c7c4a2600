"""Locks and elections: acquire, renew, and give up before the registry's TTL ends."""
