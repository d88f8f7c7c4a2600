"""Tests of `registry/catalog/policies/`."""
