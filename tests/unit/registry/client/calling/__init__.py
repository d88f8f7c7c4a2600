"""Tests of `registry/client/calling/`."""
