"""Tests of `registry/loadtest/`."""
