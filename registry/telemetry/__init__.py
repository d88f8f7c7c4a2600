"""Writes a replica's logs and metrics, and ships the logs to SAP HANA or a file."""
