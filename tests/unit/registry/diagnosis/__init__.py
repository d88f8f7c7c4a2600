"""Tests of `registry/diagnosis/`."""
