"""Our own API, which is also that of the earlier registry."""
