"""Tests of `registry/routing/policies/`."""
