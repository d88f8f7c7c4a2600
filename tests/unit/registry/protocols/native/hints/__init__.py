"""Tests of `registry/protocols/native/hints/`."""
