"""`registry drill`: uses a cluster during faults, and checks its guarantees."""
