"""Tests of `registry/commands/printing/`."""
