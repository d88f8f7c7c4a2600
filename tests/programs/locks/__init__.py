"""Five processes take turns at a resource while faults happen, and a judge reads it."""
