"""Tests of `registry/http/connections/`."""
