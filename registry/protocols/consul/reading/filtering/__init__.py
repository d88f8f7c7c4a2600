"""The option ``filter``: Consul's expression language."""
