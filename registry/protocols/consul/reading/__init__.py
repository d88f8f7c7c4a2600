"""Consul's reads.

    catalog_paths -> options -> query_cache -> live_query -> queries -> documents
    agent_paths   ---------------------------------------------------> documents

The arrows show the modules that a request passes through. ``catalog_paths`` handles the
paths that support blocking queries. ``live_query`` explains how the index of such a
query is chosen.
"""
