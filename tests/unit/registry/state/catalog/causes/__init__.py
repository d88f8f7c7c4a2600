"""Tests of `registry/state/catalog/causes/`."""
