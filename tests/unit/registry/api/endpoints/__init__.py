"""Tests of `registry/api/endpoints/`."""
