"""DNS, xDS, watches and the console of real replicas."""
