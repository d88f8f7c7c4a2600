"""Real programs that speak the protocols of other registries: `make test-clients`."""
