"""Tests of `registry/api/openapi/`."""
