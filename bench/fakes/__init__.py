"""A clock, a log and a catalog without a cluster, for benchmarks and tests."""
