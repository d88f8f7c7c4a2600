"""Tests of `registry/state/catalog/policies/`."""
