"""Tests of leases: their clock, deadlines, expiry and heartbeats."""
