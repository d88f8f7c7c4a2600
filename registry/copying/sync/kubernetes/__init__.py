"""`registry sync kubernetes`.

    API server --api, watch--> source --pods--> copies in the registry
    API server <--api-- exporter <--slices-- instances <-- events of the registry

``settings`` reads what a Service asks for. It, ``lives``, ``pods`` and ``slices`` do
no I/O.
"""
