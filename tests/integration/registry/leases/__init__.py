"""Tests of `registry/leases/`."""
