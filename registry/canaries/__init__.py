"""Canaries: compares the versions of a service, and plans the steps of a release."""
