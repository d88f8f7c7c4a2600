"""Integrations with HTTP libraries and web servers, in separate modules."""
