"""Tests of `registry/machines/`."""
