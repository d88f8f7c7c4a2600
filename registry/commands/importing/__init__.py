"""`registry import`: copies the registrations of another registry, and follows them.

``command`` and ``source`` read the command line. ``earlier`` and ``moving`` are for the
earlier registry. ``following`` runs ``mirror`` and ``exports`` for a ``kind`` of
source, ``eureka`` or ``consul``, which sends its requests through ``sides``.
"""
