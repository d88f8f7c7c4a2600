"""Tests of `registry/copying/sync/`."""
