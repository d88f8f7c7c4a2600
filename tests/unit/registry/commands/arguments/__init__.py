"""Tests of `registry/commands/arguments/`."""
