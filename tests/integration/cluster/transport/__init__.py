"""The connections between replicas, on loopback sockets."""
