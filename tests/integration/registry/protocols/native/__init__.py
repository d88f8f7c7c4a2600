"""Tests of `registry/protocols/native/`."""
