"""xDS, the discovery protocol of Envoy and of gRPC's clients."""
