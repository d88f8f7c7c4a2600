"""The writes of Consul's API, over real HTTP."""
