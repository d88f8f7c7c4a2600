"""Tests of `registry/coordination/`."""
