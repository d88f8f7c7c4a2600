"""Read replicas ("readers" in the code): no members, but fed by one. See `reader`."""
