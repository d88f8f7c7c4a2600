"""What administrators do with the cluster's tokens: create, change, remove and list."""
