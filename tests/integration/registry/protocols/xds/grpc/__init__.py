"""xDS over gRPC: the protocol alone, and over real sockets."""
