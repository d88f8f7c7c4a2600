"""Sends this replica's status and watchdog pings to systemd.

To systemd, a service is "active" while its process exists. With these messages,
`systemctl status` also shows what the replica itself says, and systemd restarts a
process that hangs, like a liveness probe in Kubernetes. See sd_notify(3).
"""

import asyncio
import os
import socket
from collections.abc import Callable, Mapping
from contextlib import closing, suppress

from registry.ports import ClusterView
from registry.replication.readiness import degraded, is_leader_silent

EACH_S = 5.0
# The watchdog timeout. It equals the time limit of the liveness probe in
# k8s/base/statefulset.yaml. The replica sets the timeout at runtime, instead of leaving
# that to the unit file. Otherwise systemd would kill an older release that runs under
# the same unit, because older releases send no pings.
HANGS_AFTER_S = 60


async def keep_informed(
    view: Callable[[], ClusterView], environment: Mapping[str, str] = os.environ
) -> None:
    """Send status messages and watchdog pings to systemd, until cancelled.

    Return at once if systemd does not listen for them.
    """
    address = environment.get("NOTIFY_SOCKET", "")
    if not address:
        return
    if address.startswith("@"):  # A socket in the abstract namespace.
        address = f"\0{address[1:]}"
    each_s, first = EACH_S, f"WATCHDOG_USEC={HANGS_AFTER_S * 1_000_000}\n"
    own_us = environment.get("WATCHDOG_USEC", "")
    if own_us.isdecimal():  # The unit has a WatchdogSec of its own.
        each_s, first = min(EACH_S, int(own_us) / 3e6), ""
    with closing(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)) as sender:
        sender.setblocking(False)
        while True:
            message = f"{first}WATCHDOG=1\nSTATUS={state_of(view())}"
            with suppress(OSError):  # A lost message is fine, as the next follows soon.
                sender.sendto(message.encode(), address)
                first = ""
            await asyncio.sleep(each_s)


def state_of(view: ClusterView) -> str:
    """Return what a replica is doing, and what is wrong, in one line."""
    if view.stopping:
        state = "stops"
    elif not view.caught_up:
        state = f"answers no reads yet: it waits for {view.waiting_for}"
    elif is_leader_silent(view):
        state = "hears no leader: reads may be old, writes fail"
    else:
        state = "leads" if view.leader == view.node_id else f"follows {view.leader}"
    codes = degraded(view)
    return f"{state}; reports {', '.join(codes)}" if codes else state
