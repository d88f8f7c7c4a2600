"""`registry sync docker`: lists the containers that have our labels.

``engine`` speaks docker's API, ``labels`` reads what a container asks for, ``places``
finds where it can be called, and ``source`` follows the engine's events.
"""
