"""Starts replicas and other programs, for benchmarks, tests and the manual."""
