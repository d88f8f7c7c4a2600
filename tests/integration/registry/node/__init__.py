"""Tests of `registry/node/`."""
