"""Starts replicas and other servers as processes, for benchmarks and tests."""
