"""Finds what is wrong with a replica, its clients, a service or an instance."""
