"""Tests of `registry/catalog/snapshots/`."""
