"""`registry sync`: lists what cannot register itself.

    source --SourceListing--> reconciler --/syncs--> registry
    (kubernetes/, docker/, files/, datacenter/)

A source only reads, and says what should be listed. The reconciler writes the
difference. The catalog enforces the rules for copies: see ``registry.catalog.syncs``.
"""
