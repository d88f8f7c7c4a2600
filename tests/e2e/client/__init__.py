"""The client library with real replicas."""
