"""Tests of routing: picks, reports, breakers, policies."""
