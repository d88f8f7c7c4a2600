"""Envoy's REST discovery over real HTTP."""
