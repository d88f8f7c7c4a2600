"""Tests of `registry/telemetry/`."""
