"""Tests of `registry/http/access/`."""
