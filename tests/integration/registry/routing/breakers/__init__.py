"""Tests of `registry/routing/breakers/`."""
