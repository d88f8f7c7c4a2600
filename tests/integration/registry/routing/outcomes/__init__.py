"""Tests of `registry/routing/outcomes/`."""
