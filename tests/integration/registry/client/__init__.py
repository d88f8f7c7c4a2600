"""The client library against scripted replicas."""
