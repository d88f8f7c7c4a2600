"""A durable log of opaque bytes, replicated with Raft.

This package is independent of the registry: it has no notion of services.
"""
