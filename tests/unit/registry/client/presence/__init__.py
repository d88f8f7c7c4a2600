"""Tests of `registry/client/presence/`."""
