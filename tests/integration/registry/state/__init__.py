"""Tests of `registry/state/`."""
