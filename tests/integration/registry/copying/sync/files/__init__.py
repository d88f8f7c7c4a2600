"""Tests of `registry/copying/sync/files/`."""
