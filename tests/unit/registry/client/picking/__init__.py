"""Tests of `registry/client/picking/`."""
