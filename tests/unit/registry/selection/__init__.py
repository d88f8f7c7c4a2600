"""Tests of the pure rules that replicas and the library share."""
