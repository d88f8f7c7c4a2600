"""Tests of ``registry.keys``."""
