"""`registry canary`. The replicas plan each split and give the verdicts."""
