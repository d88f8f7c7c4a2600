"""Tests of `registry/commands/change/`."""
