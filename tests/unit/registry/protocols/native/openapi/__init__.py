"""Tests of `registry/protocols/native/openapi/`."""
