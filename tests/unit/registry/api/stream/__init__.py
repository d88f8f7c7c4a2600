"""Tests of `registry/api/stream/`."""
