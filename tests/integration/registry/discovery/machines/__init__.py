"""Tests of `registry/discovery/machines/`."""
