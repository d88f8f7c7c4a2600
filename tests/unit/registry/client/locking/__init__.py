"""Locks and elections in the client library."""
