"""`registry import` from Eureka and Consul."""
