"""Registers, renews, drains and deregisters instances, for every protocol."""
