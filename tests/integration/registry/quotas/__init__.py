"""Tests of `registry/quotas/`."""
