"""Tests of `registry/protocols/`."""
