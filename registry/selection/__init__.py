"""Decides where a call goes and when it is retried.

Both the replicas and the client library use this package. Its modules are pure: they do
no I/O, and the calling code passes in the time and the random numbers.
"""
