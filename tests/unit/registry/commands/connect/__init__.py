"""Tests of `registry/commands/connect/`."""
