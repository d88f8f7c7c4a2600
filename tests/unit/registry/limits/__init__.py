"""Tests of `registry/limits/`."""
