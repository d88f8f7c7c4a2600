"""Tests of `registry/support/`."""
