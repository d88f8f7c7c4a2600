"""The three state machines on the replicated log: catalog, keys and locks. Pure."""
