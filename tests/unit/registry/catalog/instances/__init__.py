"""Tests of `registry/catalog/instances/`."""
