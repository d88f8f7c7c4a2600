"""Tests of `registry/sync/`."""
