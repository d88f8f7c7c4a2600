"""Tests of `registry/catalog/failovers/`."""
