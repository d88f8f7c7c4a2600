"""Tests of `registry/protocols/native/messages/`."""
