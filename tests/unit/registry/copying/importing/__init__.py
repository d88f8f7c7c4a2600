"""Tests of `registry/copying/importing/`."""
