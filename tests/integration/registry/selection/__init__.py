"""Tests of `registry/selection/`."""
