"""Connections, their limits, the queues for overload, and the outermost middleware."""
