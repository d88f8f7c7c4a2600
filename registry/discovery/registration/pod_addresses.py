"""Checks that a pod has its address to itself, before it replaces other pods there.

Pods with `hostNetwork` share their node's address, and NAT makes the connections of
other pods come from that address, too. So a connection from an address does not prove
that the other pods at that address are dead. To tell a node's address from a pod's, we
try the kubelet port: every node runs a kubelet, and no pod does.
"""

import asyncio
from itertools import islice

from registry.state.catalog.views import Catalog

KUBELET_PORT = 10250
CONNECT_S = 1.0
MAX_LOOKED_AT = 8


async def is_own_address(catalog: Catalog, pod: str, host: str, port: int) -> bool:
    """True if a pod has this address to itself.

    ``host`` is the IP address from which the pod's request came. The result is True if
    no other pod has registered this host and port. Otherwise it is True only if
    ``host`` is certainly not a Kubernetes node, whose address pods can share.
    """
    keys = list(islice(catalog.instances.addresses.at(host, port), MAX_LOOKED_AT + 1))
    pods = {one.registration.pod for one in map(catalog.shown, keys) if one}
    if pods <= {pod} and len(keys) <= MAX_LOOKED_AT:
        return True
    try:
        async with asyncio.timeout(CONNECT_S):
            _, writer = await asyncio.open_connection(host, KUBELET_PORT)
    # Every node runs a kubelet, so a refused connection proves that the host is not a
    # node. Other errors prove nothing. For example, a timeout may be caused by a
    # firewall in front of a kubelet.
    except OSError as error:
        return isinstance(error, ConnectionRefusedError)
    writer.close()
    return False
