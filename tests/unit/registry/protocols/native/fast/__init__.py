"""Tests of `registry/protocols/native/fast/`."""
