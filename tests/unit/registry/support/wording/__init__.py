"""Tests of `registry/support/wording/`."""
