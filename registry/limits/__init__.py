"""Shares a replica's memory and time, and the replicated state, among the clients."""
