"""Tests of `registry/commands/look/`."""
