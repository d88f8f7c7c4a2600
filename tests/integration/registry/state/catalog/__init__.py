"""Tests of `registry/state/catalog/`."""
