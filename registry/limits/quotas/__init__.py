"""Decides who may add to the replicated state once a shared limit is reached."""
