"""Tests of `registry/catalog/syncs/`."""
