"""Consul's keys, sessions and transactions."""
