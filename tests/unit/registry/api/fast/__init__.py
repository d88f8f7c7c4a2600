"""Tests of `registry/api/fast/`."""
