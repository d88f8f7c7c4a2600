"""The state of each service: down, degraded, healthy or idle.

catalog, calls -> verdict (one service) -+-> survey (all) -+-> answers (states)
                                         +-> charts        +-> dependencies (outages)
                                                           +-> series (metrics)
"""
