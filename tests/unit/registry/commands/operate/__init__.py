"""Tests of `registry/commands/operate/`."""
