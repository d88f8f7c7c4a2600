"""Tests of `registry/discovery/registration/`."""
