"""Tests of `registry/registration/`."""
