"""The reads of Eureka's API."""
