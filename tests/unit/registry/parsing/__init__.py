"""Tests of `registry/parsing/`."""
