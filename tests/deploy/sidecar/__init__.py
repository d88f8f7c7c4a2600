"""The proxy as a sidecar."""
