"""`registry drill`: uses a cluster during faults, and judges what it promised."""
