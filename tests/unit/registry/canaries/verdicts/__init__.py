"""Tests of `registry/canaries/verdicts/`."""
