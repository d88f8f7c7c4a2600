"""Chooses an instance by a service's policy, in replicas and in the library. Pure."""
