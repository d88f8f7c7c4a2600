"""Tests of `registry/canaries/`."""
