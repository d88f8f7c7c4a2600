"""`registry canary`. The replicas compute the traffic splits and the verdicts."""
