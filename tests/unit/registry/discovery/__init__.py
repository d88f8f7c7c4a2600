"""Tests of `registry/discovery/`."""
