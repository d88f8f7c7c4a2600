"""Tests of the way of commands into the log."""
