"""Tests of `registry/state/catalog/instances/`."""
