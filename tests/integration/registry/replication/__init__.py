"""Tests of `registry/replication/`."""
