"""Tests of ``registry.services.keys``."""
