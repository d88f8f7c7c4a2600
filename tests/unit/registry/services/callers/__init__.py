"""Tests of ``registry.services.callers``."""
