"""Tests of `registry/state/catalog/outages/`."""
