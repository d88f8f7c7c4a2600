"""The HTTP server of real replicas: tokens, attacks, overload and connections."""
