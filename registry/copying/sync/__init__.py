"""`registry sync`: lists what cannot register itself.

    source (kubernetes/, docker/, files/) --Listing--> reconciler --/syncs--> registry

A source only reads, and says what should be listed. The reconciler writes the
difference. The catalog enforces the rules for copies: see ``registry.catalog.syncs``.
"""
