"""Tests of `registry/keys/state/`."""
