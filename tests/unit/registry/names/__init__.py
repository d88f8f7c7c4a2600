"""Tests of `registry/names/`."""
