"""The reads of Consul's API, and what all its paths have in common."""
