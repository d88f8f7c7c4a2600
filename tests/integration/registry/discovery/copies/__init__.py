"""Tests of `registry/discovery/copies/`."""
