"""Tests of `registry/routing/traffic/`."""
