"""Tests of `registry/keys/`."""
