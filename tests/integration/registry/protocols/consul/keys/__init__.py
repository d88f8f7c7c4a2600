"""Keys and sessions, through Consul's paths."""
