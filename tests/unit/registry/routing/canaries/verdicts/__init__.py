"""Tests of `registry/routing/canaries/verdicts/`."""
