"""Tests of `registry/sync/datacenter/`."""
