"""Consul's reads.

    catalog_paths -> options -> query_cache -> live_query -> queries -> documents
    agent_paths   ---------------------------------------------------> documents

``catalog_paths`` has the paths with blocking queries. ``live_query`` explains their
index.
"""
