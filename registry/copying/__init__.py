"""The engines of `registry sync` and `registry import`, which register for others.

Both are clients of the registry, and run in a process of their own. Their options,
printed reports and exit codes are in ``registry.commands``.
"""
