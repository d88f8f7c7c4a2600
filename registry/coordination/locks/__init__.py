"""Locks and elections: takes, renews, releases and watches them for clients."""
