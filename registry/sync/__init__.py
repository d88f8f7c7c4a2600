"""`registry sync` and `registry import`: clients that register instances for others.

    source --SourceListing--> reconciler --/syncs--> registry
    (kubernetes/, docker/, files/, datacenter/)

A source only reads, and says what should be listed. The reconciler writes the
difference. ``registry.state.catalog.syncs`` enforces the rules for copies.
``importing`` follows another registry, and has a reconciler of its own.

A sync and an import each run in their own process. Their options, printed reports and
exit codes are in ``registry.commands``.
"""
