"""The recipes of the guide "Deploy without downtime"."""
