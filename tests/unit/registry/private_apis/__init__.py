"""Tests of `registry/private_apis/`."""
