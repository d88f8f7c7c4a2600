"""Tests of `registry/coordination/keys/`."""
