"""Decides on the leader which instances are alive, by their checks and their leases."""
