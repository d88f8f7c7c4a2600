"""The scenarios in which real replicas check fake instances."""
