"""Tests of `registry/support/parsing/`."""
