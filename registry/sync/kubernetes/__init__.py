"""`registry sync kubernetes`.

    API server --api, watch--> source --pods--> copies in the registry
    API server <--api-- exporter <--slices-- instances <-- events of the registry

``settings`` reads what a Service asks for, and ``pod_labels`` what a pod asks for, if
``pod_watch`` follows the pods. ``settings``, ``pod_labels``, ``lives``, ``pods``,
``schemes`` and ``slices`` do no I/O.
"""
