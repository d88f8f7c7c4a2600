"""Tests of `registry/http/fast/`."""
