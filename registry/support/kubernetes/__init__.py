"""Calls to the API of the Kubernetes cluster in which the registry runs."""
