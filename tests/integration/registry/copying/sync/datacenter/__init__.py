"""Tests of `registry/copying/sync/datacenter/`."""
