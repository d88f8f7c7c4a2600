"""Tests of `registry/health/leases/sessions/`."""
