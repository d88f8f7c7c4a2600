"""Tests of `registry/commands/diagnose/doctor/`."""
