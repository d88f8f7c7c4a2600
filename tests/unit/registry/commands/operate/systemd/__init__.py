"""Tests of `registry/commands/operate/systemd/`."""
