"""A real Kubernetes with any number of nodes, in namespaces of its own.

`control_plane.py` is the first process in those namespaces. Each node has namespaces
inside them, and `node.py` as its first process. When a first process ends, the kernel
ends the others, and mounts and network are gone. `cluster.py` is the way in from
outside.

The nodes are in three zones, and each volume is bound to a node. kube-router enforces
network policies. It rejects packets, where Calico and Cilium drop them.

Two clusters can run side by side. If they come from different checkouts, give each its
own `IMAGE_TAG`.
"""
