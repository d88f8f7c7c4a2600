"""Tests of `registry/protocols/native/stream/`."""
