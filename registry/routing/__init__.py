"""Routes calls: picks, call reports, breakers, policies, traffic metrics, canaries."""
