"""Tests of `registry/catalog/outages/`."""
