"""Tests of `registry/syncs/`."""
