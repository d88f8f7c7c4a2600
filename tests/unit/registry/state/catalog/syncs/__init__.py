"""Tests of `registry/state/catalog/syncs/`."""
