"""Tests of `registry/catalog/tokens/`."""
