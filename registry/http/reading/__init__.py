"""Reads bodies, fields and options of requests, for every protocol."""
