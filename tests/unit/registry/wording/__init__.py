"""Tests of `registry/wording/`."""
