"""Divides a replica's memory, its time and the replicated state among the clients."""
