"""Tests of `registry/routing/releases/`."""
