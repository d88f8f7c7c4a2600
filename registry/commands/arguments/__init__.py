"""Reads, completes and corrects the arguments of all commands."""
