"""Authenticated, encrypted connections between replicas; they carry opaque frames."""
