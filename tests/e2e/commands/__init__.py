"""`registry dev`, `run` and `doctor` with real replicas."""
