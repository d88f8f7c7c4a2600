"""Tests of `registry/limits/quotas/`."""
