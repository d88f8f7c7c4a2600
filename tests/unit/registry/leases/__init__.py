"""Tests of leases: lease time, apply_times, deadlines, expiry, heartbeats."""
