"""Sends the requests of all commands to the replicas."""
