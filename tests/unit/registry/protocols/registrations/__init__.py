"""Tests of `registry/protocols/registrations/`."""
