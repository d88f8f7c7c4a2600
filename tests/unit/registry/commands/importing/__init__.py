"""Tests of `registry/commands/importing/`."""
