"""Tests of `registry/outbound/`."""
