"""Takes the callers' reports on their calls, and passes them on to the leader."""
