"""Tests of `registry/commands/diagnose/`."""
