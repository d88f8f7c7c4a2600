"""The writes of Eureka's API, over real HTTP."""
