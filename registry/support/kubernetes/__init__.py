"""What the registry asks of the Kubernetes cluster in which it runs."""
