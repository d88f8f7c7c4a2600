"""Tests of `registry/routing/`."""
