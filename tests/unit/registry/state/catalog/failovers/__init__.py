"""Tests of `registry/state/catalog/failovers/`."""
