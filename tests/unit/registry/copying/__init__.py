"""Tests of `registry/copying/`."""
