"""xDS over REST and gRPC."""
