"""Helpers for requests to other servers: TLS, DNS lookups, and limits on responses."""
