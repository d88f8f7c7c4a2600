"""`registry keys`."""
