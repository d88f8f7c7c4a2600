"""Tests of `registry/http/reading/`."""
