"""`registry canary`: its decisions."""
