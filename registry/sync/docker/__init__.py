"""`registry sync docker`: lists the containers that have our labels.

``engine`` speaks docker's API, ``answers`` reads its JSON, ``labels`` reads what a
container asks for, ``places`` and ``sharing`` find where it can be called, ``runs``
works out how it has ended, and ``source`` follows the engine's events.
"""
