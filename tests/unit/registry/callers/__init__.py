"""Tests of ``registry.callers``."""
