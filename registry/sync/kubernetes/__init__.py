"""`registry sync kubernetes`.

    API server --api, watch--> source --pods--> copies in the registry
    API server <--api-- exporter <--slices-- instances <-- events of the registry

``settings`` parses the labels and annotations of a Service. With ``--read-pods``,
``pod_watch`` follows the pods, and ``pod_labels`` parses theirs. ``settings``,
``pod_labels``, ``lives``, ``pods``, ``schemes`` and ``slices`` do no I/O.
"""
