"""Connections, their limits, and the queues for overload."""
