"""Tests of `registry/service_states/charts/`."""
