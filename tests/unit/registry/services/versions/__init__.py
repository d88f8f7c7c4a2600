"""Tests of `registry/services/versions/`."""
