"""Tests of `registry/api/messages/`."""
