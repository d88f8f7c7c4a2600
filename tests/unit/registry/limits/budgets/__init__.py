"""Tests of `registry/limits/budgets/`."""
