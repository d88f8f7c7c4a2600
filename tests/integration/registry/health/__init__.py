"""Tests of `registry/health/`."""
