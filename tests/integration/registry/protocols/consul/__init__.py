"""Consul's API over real HTTP."""
