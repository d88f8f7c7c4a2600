"""Read replicas, which the code calls "readers". Start with the module `reader`.

A read replica is not a member of the cluster. One member, its feeder, sends it the
applied log entries.
"""
