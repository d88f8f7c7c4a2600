"""`registry sync kubernetes`.

    API server --api, watch--> source --pods--> copies in the registry
    API server <--api-- exporter <--slices-- instances <-- events of the registry

The first line shows how pods become copies, and the second how the registry's instances
become slices. The diagram names the modules that do the work. ``settings`` parses the
labels and annotations of a Service. With ``--read-pods``, ``pod_watch`` follows the
pods, and ``pod_labels`` parses the pods' labels and annotations. ``settings``,
``pod_labels``, ``lives``, ``pods``, ``schemes`` and ``slices`` do no I/O.
"""
