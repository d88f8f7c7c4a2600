"""Tests of `registry/routing/picks/`."""
