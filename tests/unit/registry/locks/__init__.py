"""Tests of `registry/locks/`."""
