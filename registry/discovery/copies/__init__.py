"""Stores the copies that syncs and links send. ``registry.sync`` has the senders."""
