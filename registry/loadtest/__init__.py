"""Tests of a running cluster: its capacity (`bench/`) and its failover (`drill/`)."""
