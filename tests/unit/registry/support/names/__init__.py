"""Tests of `registry/support/names/`."""
