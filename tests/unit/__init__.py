"""Tests without sockets, sleeps and patches, in the same folders as the product."""
