"""Tests of `registry proxy` in one process."""
