"""Tests of `registry/routing/callers/`."""
