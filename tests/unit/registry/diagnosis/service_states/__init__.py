"""Tests of `registry/diagnosis/service_states/`."""
