"""Tests of `registry/sync/files/`."""
