"""Eureka's API over real HTTP."""
