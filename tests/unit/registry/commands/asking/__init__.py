"""Tests of `registry/commands/asking/`."""
