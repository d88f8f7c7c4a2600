"""The commands that test a running cluster."""
