"""Tests of `registry/state/catalog/snapshots/`."""
