"""Tests of `registry/wire/`."""
