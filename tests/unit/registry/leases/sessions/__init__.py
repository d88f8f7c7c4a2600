"""Tests of `registry/leases/sessions/`."""
