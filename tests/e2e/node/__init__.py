"""A whole replica: its installation, start, signals, memory and stop."""
