"""Tests of `registry/commands/get_started/`."""
