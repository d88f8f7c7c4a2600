"""Tests of `registry/client/watching/`."""
