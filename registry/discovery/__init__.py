"""Registers, lists and watches instances and their machines, for every protocol."""
