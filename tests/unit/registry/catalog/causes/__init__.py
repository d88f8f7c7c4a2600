"""Tests of `registry/catalog/causes/`."""
