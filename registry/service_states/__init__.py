"""The state of each service: down, degraded, healthy or idle.

catalog, traffic -> verdict (one service) -> survey (all) -> answers (in words)
"""
