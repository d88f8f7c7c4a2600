"""Tests of `registry/catalog/`."""
