"""Tests of `registry/coordination/locks/`."""
