"""Tests of `registry/state/keys/`."""
