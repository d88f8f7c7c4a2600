"""Tests of probes that need no socket."""
