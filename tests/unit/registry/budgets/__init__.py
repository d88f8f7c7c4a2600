"""Tests of `registry/budgets/`."""
