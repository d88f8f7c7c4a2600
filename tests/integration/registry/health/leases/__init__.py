"""Tests of `registry/health/leases/`."""
