"""The three state machines on the replicated log: catalog, keys and locks. No I/O."""
