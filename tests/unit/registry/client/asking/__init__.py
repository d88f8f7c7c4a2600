"""Tests of `registry/client/asking/`."""
