"""Tests of `registry/http/`."""
