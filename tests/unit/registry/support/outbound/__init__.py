"""Tests of `registry/support/outbound/`."""
