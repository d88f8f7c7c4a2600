"""`/health`, `/ready`, `/cluster` and `/activity`.

`/health` is for liveness probes: it fails only for faults that a restart can fix.
`/ready` is for load balancers. A replica without a quorum stays ready, because it still
answers reads (invariant I10 in docs/internals/architecture.md).
"""

import ipaddress
import os
from collections.abc import Iterable, Mapping
from dataclasses import replace

from aiohttp import web
from msgspec import UNSET

from registry.diagnosis.backup_age import last_backup
from registry.errors import DiskFailed, InvalidField, NoLeader, NotCaughtUp, Stopping
from registry.http.access.grants import EVERY, Permission
from registry.http.access.rules import KNOWN, OPEN
from registry.http.answers import AGE_HEADER, struct_response
from registry.http.guard import may
from registry.ports import ClusterView, MemberView
from registry.protocols.frontend import Context
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.endpoints.keys import readable_keys
from registry.protocols.native.messages import options
from registry.protocols.native.messages.cluster import cluster_answer
from registry.replication.readiness import DISK_FAILED, answer_age_ms, degraded, unready
from registry.support.kubernetes.pod import REVISION_HEADER, REVISION_VARIABLE
from registry.support.names.addresses import canonical_host
from registry.telemetry import logs
from registry.telemetry.activity import EVERY_S, Sample
from registry.telemetry.metrics import Metrics
from registry.wire.cluster import (
    Activity,
    Cluster,
    Health,
    HealthStatus,
    Ready,
    XdsPort,
)
from registry.wire.times import time_of

# These codes are keys of COMPLAINTS in ``registry.wire.advice``.
TASK_FAILING = "task_failing"
LOG_LINES_LOST = "log_lines_lost"


class StatusApi(Endpoints):
    """Handlers for the state of this replica and of the cluster."""

    subject = "Running"

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        context.metrics.register_families(self._complaints)
        context.metrics.register_source(context.token_meter.counters)

    @Endpoint(
        "GET /health",
        "Liveness. It fails only for faults that a restart can repair",
        rule=OPEN,
        answer=Health,
        others={503: Health},
    )
    async def health(self, request: web.Request) -> web.Response:
        """Return this replica's status and the numbers of instances."""
        view = self._context.view()
        counts = self._context.discovery.counts()
        status: HealthStatus = "healthy"
        if DISK_FAILED in view.degraded:
            status = "unhealthy"
        elif view.stopping:
            status = "stopping"
        elif counts is None:
            status = "starting"
        health = Health(
            status=status,
            registered_services=None if counts is None else counts.instances,
            healthy_services=None if counts is None else counts.healthy,
            degraded=self._degraded(view) or UNSET,
        )
        response = struct_response(health)
        response.set_status(503 if status == "unhealthy" else 200)
        return response

    @Endpoint(
        "GET /ready",
        "Readiness: whether this replica can take requests",
        rule=OPEN,
        takes=(options.LEADER,),
        answer=Ready,
        refused=(InvalidField, Stopping, DiskFailed, NotCaughtUp, NoLeader),
    )
    async def ready(self, request: web.Request) -> web.Response:
        """Report readiness. With ``?leader=1``, writes must be possible, too."""
        view = self._context.view()
        needs_leader = bool(options.LEADER.read(request.query))
        refusal = unready(view, leader_required=needs_leader)
        if refusal is not None:
            raise refusal
        response = struct_response(Ready("ready", self._degraded(view) or UNSET))
        # These headers say that the replica is busy, or is behind the leader. Our
        # client library does not switch to a replica that sends either of them.
        response.headers.update(self._context.lifetimes.headers())
        if age_ms := answer_age_ms(view):
            response.headers[AGE_HEADER] = str(age_ms)
        revision = request.headers.get(REVISION_HEADER)
        if revision and revision == os.environ.get(REVISION_VARIABLE):
            response.headers[REVISION_HEADER] = revision
        return response

    @Endpoint(
        "GET /cluster",
        "The leader, and the state of each replica",
        rule=KNOWN,
        answer=Cluster,
    )
    async def cluster(self, request: web.Request) -> web.Response:
        """Return the members as this replica sees them, and its own state."""
        view, vitals = self._context.view(), self._context.vitals()
        has_tokens, same = not self._context.gate.is_open, self._same_tokens(view)
        vitals = replace(vitals, has_tokens=has_tokens, same_tokens=same)
        if not (sees_all := may(request, Permission.DISCOVER, EVERY)):
            vitals = replace(vitals, partly_reachable=(), ip_addresses={}, reasons={})
        key_store = None
        if view.caught_up and (sees_all or readable_keys(request)):
            key_store = self._context.key_meter.usage()
        client, codes = _client_address(request), self._degraded(view)
        locks = None
        if view.caught_up and sees_all:
            locks = self._context.lock_meter.usage()
        datacenter = self._context.config.consul.datacenter
        body = cluster_answer(view, vitals, codes, client, key_store, locks, datacenter)
        if where := self._context.config.xds.bind_address:
            tls = self._context.config.tls
            body.xds = XdsPort(*where, bool(tls.cert_file), bool(tls.client_ca_file))
        if view.caught_up:
            is_admin = may(request, Permission.ADMIN, EVERY)
            usage = self._context.token_meter.usage(with_names=is_admin)
            body.token_store = usage or UNSET
            saved_ms = self._context.catalog.backups.saved_ms
            now_ms = self._context.clock.wall_ms()
            body.last_backup = last_backup(saved_ms, now_ms) or UNSET
        return struct_response(body)

    @Endpoint(
        "GET /activity",
        "Requests, errors and latencies of this replica in the last 15 minutes",
        rule=KNOWN,
        answer=Activity,
    )
    async def activity(self, request: web.Request) -> web.Response:
        node_id, activity = self._context.view().node_id, self._context.activity
        series = {
            name: [sample[place] for sample in activity.samples]
            for place, name in enumerate(Sample._fields)
        }
        at = time_of(activity.ended_ms())
        return struct_response(Activity(node_id, EVERY_S, at, **series))

    def _degraded(self, view: ClusterView) -> list[str]:
        return all_degraded(view, self._context.problems(), self._context.metrics)

    def _same_tokens(self, view: ClusterView) -> dict[str, bool]:
        ours, digests = self._context.gate.digest(), _digests(view.members)
        wanted = digests.get(view.feeder, ours)
        digests |= _digests(view.readers)
        if view.is_reader:
            digests[view.node_id] = ours
        return {node_id: digest == wanted for node_id, digest in digests.items()}

    def _complaints(self) -> Mapping[str, Mapping[str, float]]:
        """Return this replica's problems as metrics, so each can raise an alert."""
        view = self._context.view()
        ours, peers = self._context.gate.digest(), _digests(view.members).items()
        return {
            "registry_degraded": dict.fromkeys(self._degraded(view), 1),
            "registry_tokens_differ": {peer: digest != ours for peer, digest in peers},
        }


def _digests(replicas: Iterable[MemberView]) -> dict[str, str]:
    return {
        one.node_id: one.condition.access_digest
        for one in replicas
        if one.condition and one.condition.access_digest
    }


def all_degraded(
    view: ClusterView, problems: Iterable[str], metrics: Metrics
) -> list[str]:
    """Return the codes of everything that is wrong with this replica.

    ``problems`` holds the codes that do not come from the cluster's state in ``view``.
    """
    codes = [*degraded(view), *problems]
    if metrics.is_task_failing:
        codes.append(TASK_FAILING)
    if logs.is_losing_lines():
        codes.append(LOG_LINES_LOST)
    return list(dict.fromkeys(codes))


def _client_address(request: web.Request) -> str:
    """Return the IP address from which a request came, or "" if it is unknown.

    Clients compare the result with their own address, to detect NAT. Behind a proxy,
    the result is the address in X-Forwarded-For.
    """
    forwarded = request.headers.get("X-Forwarded-For", "").partition(",")[0]
    address = canonical_host(forwarded.strip() or request.remote or "")
    try:
        ipaddress.ip_address(address)
    # Some proxies add a port to the address, or hide the client's address.
    except ValueError:
        return ""
    return address
