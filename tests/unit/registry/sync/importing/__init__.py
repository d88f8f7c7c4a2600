"""Tests of `registry/sync/importing/`."""
