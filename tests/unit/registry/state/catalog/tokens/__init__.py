"""Tests of `registry/state/catalog/tokens/`."""
