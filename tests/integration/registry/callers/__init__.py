"""Tests of `registry/callers/`."""
