"""Tests of `registry/api/connections/`."""
