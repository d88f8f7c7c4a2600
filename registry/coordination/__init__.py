"""Serves keys, sessions, locks and elections. Their state is in ``registry.state``."""
