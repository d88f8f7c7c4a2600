"""Tests of `registry/diagnosis/why/`."""
