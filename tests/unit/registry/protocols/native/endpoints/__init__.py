"""Tests of `registry/protocols/native/endpoints/`."""
