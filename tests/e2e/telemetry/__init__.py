"""The metrics, alerts and shipped logs of real replicas."""
