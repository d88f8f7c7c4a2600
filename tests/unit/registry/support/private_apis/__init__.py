"""Tests of `registry/support/private_apis/`."""
