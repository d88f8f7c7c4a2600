"""`registry envoy-config`: prints a bootstrap file for Envoy."""
