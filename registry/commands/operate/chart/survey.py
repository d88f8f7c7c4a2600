"""Finds the running replicas of a Helm release, by DNS and `GET /ready`.

This method needs neither a token nor a Kubernetes Role. It also notices a dead
Kubernetes node at once, whereas Kubernetes reports that node's pods as ready for
another 50 s. Like the kubelet's probe, our request sends no secret and verifies no
certificate.
"""

import http.client
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from http import HTTPStatus
from typing import NamedTuple

import msgspec

from registry.commands.asking.all_replicas import EACH_TIMEOUT_S, NODE_HEADER
from registry.support.kubernetes.pod import REVISION_HEADER
from registry.support.outbound import client_tls
from registry.wire.chart import Change
from registry.wire.cluster import LEADER_SILENT, Ready

PORT = 8100
MAX_ANSWER_BYTES = 64 * 1024


class ReadyPod(NamedTuple):
    """A replica that serves clients."""

    number: int
    hears_leader: bool
    has_revision: bool


class Survey(NamedTuple):
    """The pods of a Helm release."""

    # How many pods have an address, ready or not. None if DNS did not answer.
    total: int | None
    ready: list[ReadyPod]

    @property
    def is_replaced(self) -> bool:
        """True if the change would replace the ready pods with new ones.

        A revision is a hash of the pod template. The result is False if some ready pod
        already has the revision that the change asks for. In that case, either the
        change is a rollback, or its rollout has already begun.
        """
        return bool(self.ready) and not any(pod.has_revision for pod in self.ready)


def survey(change: Change) -> Survey:
    """Ask all pods of the headless Service at once."""
    try:
        found = socket.getaddrinfo(f"{change.name}-headless", PORT)
    except socket.gaierror as error:
        return Survey(None if error.errno == socket.EAI_AGAIN else 0, [])
    addresses = {str(address[0]) for *_, address in found}
    with ThreadPoolExecutor(len(addresses)) as pool:
        answers = pool.map(lambda address: _probe(change, address), addresses)
        return Survey(len(addresses), sorted(filter(None, answers)))


def _probe(change: Change, address: str) -> ReadyPod | None:
    """Probe a pod by both https and http: this upgrade may turn TLS on or off."""
    tls = client_tls.as_operator(client_tls.unverified())
    for connection in (
        http.client.HTTPSConnection(address, PORT, timeout=EACH_TIMEOUT_S, context=tls),
        http.client.HTTPConnection(address, PORT, timeout=EACH_TIMEOUT_S),
    ):
        failures = (OSError, http.client.HTTPException, ValueError, msgspec.DecodeError)
        with closing(connection), suppress(*failures):
            connection.request(
                "GET", "/ready", None, {REVISION_HEADER: change.revision}
            )
            response = connection.getresponse()
            name, _, number = response.getheader(NODE_HEADER, "").rpartition("-")
            if response.status != HTTPStatus.OK or name != change.name:
                return None
            ready = msgspec.json.decode(response.read(MAX_ANSWER_BYTES), type=Ready)
            hears_leader = LEADER_SILENT not in (ready.degraded or ())
            return ReadyPod(
                int(number), hears_leader, REVISION_HEADER in response.headers
            )
    return None
