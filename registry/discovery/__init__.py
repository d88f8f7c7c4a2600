"""Reads and watches the lists of services, for every protocol."""
