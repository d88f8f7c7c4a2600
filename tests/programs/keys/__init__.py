"""Clients of keys and sessions, and their judge. Simulation and chaos share them."""
