"""Eureka's HTTP API."""
