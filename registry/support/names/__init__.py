"""The rules for names: addresses, labels, other datacenters, and what a token sees."""
