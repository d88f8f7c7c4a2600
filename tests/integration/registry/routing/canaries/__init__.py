"""Tests of `registry/routing/canaries/`."""
