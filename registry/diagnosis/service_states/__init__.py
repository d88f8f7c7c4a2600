"""The state of each service: down, degraded, healthy or idle.

Data flows from the catalog and the reported calls through the modules, from left to
right. The parentheses say what each module describes:

catalog, calls -> verdict (one service) -+-> survey (all) -+-> answers (states)
                                         +-> charts        +-> dependencies (outages)
                                                           +-> series (metrics)
"""
