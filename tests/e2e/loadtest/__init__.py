"""`registry bench` and `registry drill` against real replicas."""
