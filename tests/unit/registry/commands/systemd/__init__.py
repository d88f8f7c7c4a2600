"""Tests of `registry/commands/systemd/`."""
