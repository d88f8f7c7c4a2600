"""The reads of Eureka's API.

catalog -> mirror (entries) -> lists (which, in what order) -> documents -> answers
"""
