"""Tests of `registry/traffic/`."""
