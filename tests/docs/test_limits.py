"""The tables of docs/reference/limits.md say what the code does: numbers, codes and metrics."""

import re
from itertools import chain

import pytest

from cluster.config import Limits
from cluster.raft import compaction, disk_room, node
from registry import errors, pacer
from registry.catalog import limits
from registry.catalog.policy_history import MAX_UNDONE
from registry.client.asking import transport
from registry.client.locking.requests import MAX_WATCHES as LOCK_WATCHES
from registry.client.watching.view import HAND_OVER_S
from registry.commands.syncing.datacenter import MAX_SERVICES_CHARS
from registry.config.settings import Config
from registry.copying.importing import adapter, eureka
from registry.copying.sync.datacenter.source import MAX_LOGGED
from registry.copying.sync.docker.sharing import MAX_OWNERS
from registry.copying.sync.kubernetes.lives import MAX_LOSSES
from registry.copying.sync.kubernetes.pods import LABELS_S
from registry.errors import CatalogFull, RegistryError, TooManyRequests, TooManyWatchers
from registry.health import scheduler
from registry.health.leases import heartbeats, patience
from registry.health.probes import aliases, http, resolver
from registry.health.probes import bodies as probe_bodies
from registry.http import server, watchers
from registry.http.access import audit, gate, logins, token_file
from registry.http.answers import MAX_STREAM_S
from registry.http.connections import connection, open_files
from registry.http.connections.request_queue import SHARES, Priority
from registry.http.connections.sockets import DEAD_AFTER_MS
from registry.http.fast.cached_answers import (
    MAX_ANSWERS_BYTES,
    MAX_READS_BYTES,
    MAX_WHOLE_BYTES,
)
from registry.http.fast.parser import MAX_KNOWN_BYTES
from registry.http.problems import MAX_BODY_BYTES, MAX_EXPLAINED_BYTES
from registry.http.reading import large_bodies
from registry.keys.limits import (
    KEY_LIMITS,
    MAX_KEY_BYTES,
    MAX_OPERATIONS,
    MAX_VALUE_BYTES,
)
from registry.locks import limits as lock_limits
from registry.node import issuer_fetch
from registry.node.leader_duties import NEW_SHARE, SILENT_SHARE
from registry.protocols import host_addresses, writes
from registry.protocols.consul.keys import (
    key_reads,
    session_terms,
    transactions,
    tree_reads,
)
from registry.protocols.consul.missing_features import STRANGERS_WAIT_S
from registry.protocols.consul.reading import live_query, query_cache
from registry.protocols.consul.reading.callers import MAX_FOLLOWERS
from registry.protocols.consul.reading.filtering import expressions, patterns
from registry.protocols.consul.writing.checks import MAX_NOTES_LENGTH
from registry.protocols.consul.writing.node_writes import (
    MAX_DESCRIBED_NODES,
    MAX_OF_A_NODE,
)
from registry.protocols.consul.writing.services import (
    MAX_ID_LENGTH,
    MAX_NODE_ADDRESSES,
    MAX_PORTS,
)
from registry.protocols.dns import (
    caller_notes,
    known_names,
    listings,
    questions,
    responder,
    tcp,
    udp,
)
from registry.protocols.eureka.reading import answers, mirror, paths
from registry.protocols.eureka.writing import bodies, instances
from registry.protocols.frontend import Context
from registry.protocols.native.endpoints import (
    keys,
    outages,
    prometheus,
    report,
    snapshot,
    states,
)
from registry.protocols.native.endpoints.route import MAX_ROTAS_BYTES
from registry.protocols.native.endpoints.traffic import SHOWN_INSTANCES
from registry.protocols.native.messages import (
    options,
    report_rules,
    route_options,
    service_lists,
)
from registry.protocols.native.openapi.problems import leaves
from registry.protocols.native.stream import catch_up, event_source
from registry.protocols.registrations import shared_annotations
from registry.protocols.xds import (
    former_policies,
    rejections,
    resource_cache,
    rest,
    rest_answers,
    rest_requests,
    subsets,
)
from registry.protocols.xds.grpc import server as grpc_server
from registry.protocols.xds.grpc import stream
from registry.routing.outcomes import attribution, pending, stand_ins
from registry.routing.picks import leases, permit_exchange
from registry.routing.picks.leases import ENDED_KEPT
from registry.routing.policies import preview, rules
from registry.services import (
    client_troubles,
    export,
    lock_watches,
    machine_list,
    refusals,
    write_queue,
)
from registry.services.callers import lookups
from registry.services.callers.dependencies import MAX_NAMED as MAX_NAMED_CALLERS
from registry.services.callers.reporter import MAX_BYTES as CALLERS_BYTES
from registry.services.keys import old_values, trees
from registry.services.keys import writes as key_writes
from registry.services.keys.writes import MAX_DELETE_ROUNDS
from registry.services.machines import MAX_AT_AN_ADDRESS
from registry.services.states.series import MAX_DOWN, MAX_VERSIONS
from registry.services.syncs import (
    MAX_RIGHTS_BYTES,
    MAX_UNRENEWED_BYTES,
    MAX_WITH_METRICS,
)
from registry.services.versions import comparisons, counter, last_hour, marks
from registry.services.versions.answers import MAX_SHOWN as MAX_SHOWN_VERSIONS
from registry.services.watch import MAX_REMEMBERED
from registry.services.why_links import MAX_NAMED as MAX_NAMED_LINKS
from registry.telemetry import log_writer
from registry.telemetry.metric_table import METRICS
from tests.support.pages import TOP


def _size(count: int) -> str:
    """Write a number of bytes as people do."""
    for power, unit in ((30, "GiB"), (20, "MiB"), (10, "KiB")):
        if count % 2**power == 0:
            return f"{count >> power} {unit}"
    return f"{count} bytes"


def _default(name: str) -> float:
    value: float = Context.__dataclass_fields__[name].default  # type: ignore[assignment]
    return value


def _grpc_s(option: str) -> float:
    return grpc_server.OPTIONS[f"grpc.{option}_ms"] / 1000


WAIT_S = {urgency: f"{share.max_wait_s:g} s" for urgency, share in SHARES.items()}
QUERIES = query_cache.Bounds()
STREAMS = stream.Bounds()
# By how a row begins: the bound, as the code has it.
BOUNDS = {
    "registrations, including": f"{limits.MAX_REGISTRATIONS:,}",
    "services": f"{limits.MAX_SERVICES:,}",
    "size of all": _size(limits.MAX_BYTES),
    "share of these three": f"{limits.LINKS_SHARE:.0%}",
    "instances of one service": "none",
    "tags of one registration": f"{limits.MAX_TAGS} ({_size(limits.MAX_TAGS_BYTES)})",
    "metadata of one registration": (
        f"{limits.MAX_METADATA_KEYS} keys ({_size(limits.MAX_METADATA_BYTES)})"
    ),
    "request body": _size(MAX_BODY_BYTES),
    "body with a `note`": _size(MAX_EXPLAINED_BYTES),
    "request line of a write": _size(connection.MAX_EXPLAINED_LINE_BYTES),
    "names and tags that a service": f"{limits.MAX_LEFT_CLAIMS:,}, for a day",
    "such tags of one service": f"{limits.MAX_LEFT_TAGS_OF_SERVICE}",
    "names of the services that a sync": _size(MAX_UNRENEWED_BYTES),
    "clients that watch": {0.75: "three quarters of the connections"}[
        watchers.WATCHERS_SHARE
    ],
    "free disk": _size(Limits().disk_low_bytes),
    # Overload
    "wait of a listing": WAIT_S[Priority.COSTLY],
    "wait of a registration": WAIT_S[Priority.REGISTRATION],
    "writes that wait": f"{Limits().waiting_commands:,}",
    "addresses whose": f"{patience.MAX_ADDRESSES:,}",
    "heartbeats that wait": f"{heartbeats.MAX_WAITING:,}",
    "registrations that wait": f"{write_queue.MAX_WAITING:,}",
    "bodies above 64 KiB": _size(large_bodies.MAX_HELD_BYTES),
    "waiting writes of up to 16 KiB": _size(key_writes.SMALL_WAITING_BYTES),
    "waiting writes that are larger": _size(key_writes.LARGE_WAITING_BYTES),
    "copies of lists": _size(trees.MAX_BYTES),
    "answers with one value": _size(key_reads.MAX_SHARED_BYTES),
    "part of a list": _size(tree_reads.MAX_SHARED_BYTES),
    "replaced values that": _size(old_values.MAX_BYTES),
    "time to read a list": f"{MAX_STREAM_S:g} s",
    "lists of `GET": f"{prometheus.MAX_AT_ONCE}",
    # Requests and connections
    "open HTTP": "open files allowed, less "
    f"{open_files.RESERVED_DESCRIPTORS}, less a quarter of the rest "
    f"(at most {open_files.MAX_FOR_CHECKS:,}) for health checks",
    "request line": _size(connection.MAX_LINE_BYTES),
    "headers of a request": f"{connection.MAX_HEADERS}",
    "time for a body": f"{_default('body_within_s'):g} s",
    "silence of a client's": f"{DEAD_AFTER_MS // 1000} s",
    "wait for the first": f"{_default('keep_alive_s'):g} s",
    "wait for a client that does": f"{server.STUCK_S:g} s",
    "TLS: the client's": f"{server.HANDSHAKE_S:g} s each",
    "services in one page": f"{options.MAX_PAGE:,}",
    "targets in one answer": f"{prometheus.MAX_TARGETS:,}",
    # Tokens
    "length of a token": f"{gate.MAX_TOKEN_CHARS:,} characters",
    "file or folder": f"{_size(token_file.MAX_FILE_BYTES)}, "
    f"{token_file.MAX_FILES} files, {token_file.MAX_HOLDERS:,} entries, "
    f"{token_file.MAX_ISSUERS} issuers",
    "fetch of an issuer's": f"{issuer_fetch.FETCH_WITHIN_S:g} s, "
    f"{_size(issuer_fetch.MAX_DOCUMENT_BYTES)}, {issuer_fetch.MAX_KEYS} keys",
    "requests with a token": "that many a second at each replica, and in one burst",
    # Registrations
    "length of a name": "the error names each",
    "registrations that form": f"{limits.MAX_REGISTRATIONS_PER_INSTANCE}",
    "drained addresses": f"{limits.MAX_DRAINS:,}",
    "registrations that one `exclusive_address:": f"{limits.MAX_CLEARED}, among the "
    f"{limits.MAX_LOOKED_AT_TO_CLEAR:,} oldest there",
    # Health checks
    "named checks": f"{limits.MAX_CHECKS} ({_size(limits.MAX_CHECKS_BYTES)})",
    "id of a check": f"{limits.MAX_CHECK_ID_LENGTH} characters",
    "output of a named": f"{limits.MAX_OUTPUT_LENGTH} characters",
    "notes of a named": f"{MAX_NOTES_LENGTH} characters",
    "checks at once": f"{scheduler.MAX_AT_ONCE:,} (an eighth of the open files "
    "allowed, if that is less)",
    "probes of [the ports": f"{scheduler.MAX_AT_ONCE // SILENT_SHARE} for silent syncs "
    f"and {scheduler.MAX_AT_ONCE // NEW_SHARE} for new copies (fewer in proportion to "
    "the checks)",
    "body of an answer": _size(http.MAX_BODY_BYTES),
    "redirects of a check": f"{http.MAX_REDIRECTS}",
    "redirects of a named check": f"{http.MAX_REDIRECTS_OF_NAMED}",
    "checks of `localhost`": f"{aliases.MAX_REMEMBERED:,}, "
    f"for {aliases.REMEMBERED_S:g} s",
    "wait for the body of a failed": f"{probe_bodies.MAX_WAIT_S:g} s",
    "kept body": f"{limits.MAX_BODY_LENGTH} characters",
    "registrations with kept": f"{limits.MAX_BODIES:,}",
    # Watching and routing
    "changes that a stream": f"{MAX_REMEMBERED:,}",
    "services or datacenters that": f"{options.MAX_WATCHED}",
    "`others` at one address": f"{event_source.MAX_OTHERS} that differ for the policy"
    " or in tags",
    "wait of the library's calls": f"{HAND_OVER_S:g} s",
    "locks that one client": f"{LOCK_WATCHES} held and {LOCK_WATCHES} wanted ones",
    "time for a stream's": f"{catch_up.SLOW_S:g} s",
    "services whose versions": f"{comparisons.MAX_SERVICES:,}, or"
    f" {comparisons.MAX_WITH_RELEASES:,} with those that have a running"
    f" release; {comparisons.MAX_VERSIONS} versions each",
    "policies of services": f"{limits.MAX_POLICIES:,}",
    "one policy": f"{_size(rules.MAX_POLICY_BYTES)}, {rules.MAX_ROUTES} routes, "
    f"{rules.MAX_FAILOVER} services to fail over to",
    "policies that can be": f"{MAX_UNDONE} changes by people for each service;"
    f" {_size(limits.MAX_PAST_POLICY_BYTES)} in all",
    "a preview of a policy": f"{preview.MAX_VERSIONS} versions for each route,"
    f" {preview.MAX_WARNINGS} warnings",
    "picks in one request": f"{route_options.MAX_PICKS}",
    "instances in one request for a trial": f"{route_options.MAX_ON_TRIAL}",
    "messages about trial permits": f"{permit_exchange.MAX_WAITING:,}",
    "reports of calls": f"{report_rules.MAX_REPORTS:,}",
    "body of `POST": _size(report.MAX_BODY_BYTES),
    "leased picks": f"{leases.MAX_LEASES:,}",
    "instances whose": f"{pending.MAX_INSTANCES:,}",
    "reporters of one instance": f'{pending.MAX_REPORTERS}, then "others"',
    # Consul's writes
    "id of a service": f"{MAX_ID_LENGTH} characters",
    "tagged addresses": _size(limits.MAX_ANNOTATIONS_BYTES),
    "`Ports` of a service": f"{MAX_PORTS}",
    "`catalog/deregister` of a whole": f"{MAX_OF_A_NODE:,} registrations",
    "machines, when": f"{MAX_DESCRIBED_NODES:,}",
    "machines that a request": f"{MAX_AT_AN_ADDRESS}",
    "services, and zones, of": f"{machine_list.MAX_NAMES}",
    "`TaggedAddresses` of a node": f"{MAX_NODE_ADDRESSES}",
    # Consul's reads
    "queries that a replica": f"{QUERIES.queries:,}",
    "queries about": f"{QUERIES.of_scope:,}",
    "memory for the answers": _size(QUERIES.size_bytes),
    "changes that wait for one query": f"{live_query.MAX_PENDING:,}",
    "time until": f"{query_cache.ANSWER_WITHIN_S:g} s",
    "spellings of a name": f"{query_cache.MAX_SPELLINGS}",
    "wait for a key": f"{STRANGERS_WAIT_S:g} s",
    "characters of a filter": f"{expressions.MAX_CHARS:,}",
    "comparisons in a filter": f"{expressions.MAX_COMPARISONS}",
    "depth of a filter": f"{expressions.MAX_DEPTH}",
    "characters of a filter's": f"{expressions.MAX_PATTERN_CHARS}",
    "written-out length of a filter's": f"{patterns.MAX_WRITTEN_OUT} characters",
    "memory of a compiled pattern": _size(patterns.MAX_BYTES),
    "compiled patterns in the cache": f"{patterns.MAX_CACHED}",
    # Locks
    "locks that are held": f"{lock_limits.MAX_LOCKS:,}",
    "TTL of a lock": f"{lock_limits.MIN_TTL_S:g} to {lock_limits.MAX_TTL_S:g} s",
    "`holder` of a lock": f"{lock_limits.MAX_HOLDER_CHARS} characters",
    "wait of a request for a lock": WAIT_S[Priority.LOCK],
    "requests for locks that wait": f"{write_queue.MAX_WAITING:,}",
    "rows of `/locks`": f"{options.MAX_PAGE:,}",
    "locks whose last change": f"{lock_watches.MAX_REMEMBERED:,}",
    # Keys and sessions
    "keys in the store": f"{KEY_LIMITS.keys:,}",
    "size of all keys": _size(KEY_LIMITS.size_bytes),
    "reserve of a full store": f"{KEY_LIMITS.reserve_keys:,} keys and "
    f"{_size(KEY_LIMITS.reserve_bytes)}, for writes that add up to "
    f"{_size(KEY_LIMITS.small_growth_bytes)}",
    "length of a key": _size(MAX_KEY_BYTES),
    "size of a value": _size(MAX_VALUE_BYTES),
    "sessions, with those": f"{KEY_LIMITS.sessions:,}",
    "keys that one session": f"{KEY_LIMITS.keys_per_session:,}",
    "checks in one list of a session": f"{session_terms.MAX_CHECKS}",
    "name or node of a session": f"{session_terms.MAX_TEXT_CHARS} characters",
    "operations of a transaction": f"{MAX_OPERATIONS}",
    "body of a transaction": _size(transactions.MAX_BODY_BYTES),
    "keys in the trees": f"{KEY_LIMITS.touched_keys:,}",
    "steps of one `DELETE`": f"{MAX_DELETE_ROUNDS}",
    "rows of `/keys`": f"{keys.SHOWN}, with `limit` up to {options.MAX_PAGE:,}",
    "keys that `/sessions`": f"{keys.MAX_NAMED_KEYS}",
    # DNS
    "packet with a question": f"{questions.MAX_QUESTION_BYTES:,} bytes",
    "answer over UDP without": _size(questions.LEAST_UDP_BYTES),
    "answer over UDP with EDNS": _size(questions.MAX_UDP_BYTES),
    "answer over TCP": f"{responder.MAX_TCP_BYTES:,} bytes",
    "hosts that are followed": f"{listings.MAX_FOLLOWED}",
    "addresses of a host": f"{resolver.MAX_ADDRESSES}",
    "new unknown names": f"{caller_notes.MAX_UNKNOWN_PER_S:,} a second",
    "open TCP": f"{open_files.MAX_FOR_DNS}, at most an eighth of those of HTTP",
    "time for a question": f"{tcp.IDLE_S:g} s",
    "look-ups of new": f"{host_addresses.MAX_AT_ONCE}",
    "repeated look-ups": f"{host_addresses.MAX_REFRESHED_PER_S} a second",
    # Eureka
    "id, name": f"{instances.MAX_TEXT_LENGTH} characters",
    "URL, or list": f"{limits.MAX_HEALTH_ENDPOINT_LENGTH:,} characters",
    "all texts": _size(limits.MAX_ANNOTATIONS_BYTES),
    "XML elements": f"{bodies.MAX_XML_ELEMENTS:,}",
    "XML levels": f"{bodies.MAX_XML_DEPTH}",
    "body of a registration": _size(MAX_BODY_BYTES),
    "tries of a write": f"{writes.MAX_TRIES}",
    "deleted or moved": f"{mirror.MAX_DELETED:,} in {mirror.DELTA_S / 60:g} minutes",
    "changes that wait for the lists": f"{mirror.MAX_WAITING:,}",
    "lists that are built": f"{answers.MAX_RENDERINGS:,}",
    f"lists of more than {answers.LARGE:,}": f"{answers.MAX_LARGE}",
    "age of a list": f"{answers.REUSE_S:g} s",
    "time without a leader": f"{paths.DELTAS_WITHOUT_LEADER_S:g} s",
    "time to answer a read": f"{paths.ANSWER_WITHIN_S:g} s",
    # xDS
    "body of a REST": _size(rest.MAX_BODY_BYTES),
    "names in a REST": f"{rest_requests.MAX_NAMES:,}",
    "characters of a name": f"{subsets.MAX_CLUSTER_CHARS:,}",
    "characters of a stable": f"{subsets.MAX_CLUSTER_CHARS:,}",
    "former policies of one": f"{former_policies.MAX_RECENT}",
    "former policies that": f"{former_policies.MAX_FORMER_POLICIES:,}",
    "gRPC connections": f"{open_files.MAX_FOR_XDS:,}, at most a third of those of HTTP",
    "gRPC streams": f"{STREAMS.streams:,}",
    "names of one type": f"{STREAMS.names:,}",
    "resources that all": f"{STREAMS.names_in_all:,}",
    "request in a stream": _size(grpc_server.MAX_REQUEST_BYTES),
    "time for the first": f"{STREAMS.first_request_s:g} s",
    "time for a client": f"{STREAMS.answer_s:g} s",
    "time for a handshake": f"{_grpc_s('server_handshake_timeout'):g} s",
    "time without a stream": f"{_grpc_s('max_connection_idle'):g} s",
    "time to answer a ping": f"{_grpc_s('keepalive_timeout'):g} s",
    "wait for a client's": f"{STREAMS.expected_request_s:g} s",
    "pings of a client": (
        f"{1 / _grpc_s('http2.min_ping_interval_without_data'):g} a second"
    ),
    "log lines about": f"{rejections.MAX_LINES_PER_S} a second",
    "characters of a rejection's": f"{rejections.MAX_REASON_CHARS:,}",
    # Outages and callers
    "outages, dismissals": f"{limits.MAX_OUTAGES:,}",
    "services with recent losses": f"{limits.MAX_SETBACKS:,}",
    "expectations by": f"{limits.MAX_EXPECTATIONS:,}",
    "expectations from": f"{limits.MAX_EXPECTATIONS:,}",
    "outages with metrics": f"{MAX_DOWN}",
    "other services with metrics": f"{Config().metrics.max_services}",
    "known callers in all": f"{limits.MAX_DEPENDENCIES:,}",
    "known callers of one service": f"{limits.MAX_CALLERS}",
    "known callers of unknown": f"{limits.MAX_UNKNOWN_DEPENDENCIES:,}",
    "different look-ups": f"{lookups.MAX_PENDING:,}",
    "Consul's clients": f"{MAX_FOLLOWERS:,}",
    "new callers": f"{CALLERS_BYTES // 1024} KiB",
    "rows of `/states`": f"{states.SHOWN_STATES}",
    "rows of `/outages`": f"{outages.SHOWN_OUTAGES}",
    "rows of `/dependencies`": f"{outages.SHOWN_DEPENDENCIES}",
    # Versions and their calls
    "counts of versions": f"{counter.VERSIONS_BYTES // 1024} KiB",
    "counts of instances": f"{counter.INSTANCES_BYTES // 1024} KiB",
    "counts of releases": f"{counter.COMMAND_BYTES // 1024} KiB",
    "time that counts wait": f"{counter.MAX_WAIT_S:g} s",
    "versions of a service in a": f"{counter.MAX_VERSIONS}",
    "instances of a service in a": f"{counter.MAX_INSTANCES:,}",
    "instances whose counts": f"{counter.MAX_PENDING:,}",
    "former stand-ins": f"{stand_ins.MAX_FORMER:,}, each for "
    f"{stand_ins.REPORTED_WITHIN_S:g} s",
    "ended instances that": f"{attribution.MAX_ENDED:,}",
    "expired picks": f"{ENDED_KEPT:,}",
    "instances in `/traffic`": f"{SHOWN_INSTANCES:,}",
    "versions in `/traffic`": f"{MAX_SHOWN_VERSIONS}",
    "callers without policies": f"{MAX_NAMED_CALLERS}",
    "versions of a service in the": f"{last_hour.MAX_VERSIONS}",
    "versions of all services in": f"{last_hour.MAX_KEPT:,}",
    "links and remote instances that": f"{MAX_NAMED_LINKS}",
    "marks of outages": f"{marks.MAX_OUTAGES}",
    "services with marks": f"{marks.MAX_SERVICES:,}",
    "versions of a service with": f"{MAX_VERSIONS}",
    "versions of all services with": f"{2 * Config().metrics.max_services:,}",
    # History and logs
    "history of one service": f"{limits.MAX_HISTORY_OF_SERVICE} transitions",
    "history of all": f"{limits.MAX_HISTORY:,} transitions",
    "history of other": f"{limits.MAX_REMOTE_HISTORY:,} transitions",
    "remembered registrations that have": f"{limits.MAX_GONE:,} "
    f"({_size(limits.MAX_GONE_BYTES)})",
    "remembered registrations that ended": f"{limits.MAX_ENDED:,} "
    f"({_size(limits.MAX_ENDED_BYTES)})",
    "time for which both": "a day",
    "refused writes": f"{refusals.KEPT:,}",
    "problems of Consul's": f"{client_troubles.KEPT} of each kind",
    "log lines that wait": f"{log_writer.MAX_LINES:,} or {_size(log_writer.MAX_BYTES)}",
    "refusals of one code": f"{audit.MAX_REFUSALS} in a second",
    # Disk and snapshots
    "free inodes": str(disk_room.MIN_INODES),
    "snapshots that are fetched": f"{snapshot.MAX_AT_ONCE}",
    "older log": f"{compaction.CATCH_UP_RATIO} times the snapshot, from "
    f"{_size(compaction.CATCH_UP_RATIO * Limits().snapshot_log_min_bytes)} to "
    f"{_size(Limits().catch_up_max_bytes)}; "
    f"{node.FOLLOWER_GONE_S:g} s without an answer",
    # Syncs
    "syncs": f"{limits.MAX_SYNCS:,}",
    "links to other": f"{limits.MAX_LINKS}",
    "patterns of a link": f"{limits.MAX_LINK_PATTERNS} each; those of `--service` "
    f"{MAX_SERVICES_CHARS:,} characters together",
    "annotations of a link": _size(shared_annotations.MAX_BYTES),
    "page of `GET /export`": f"{_size(export.PAGE_BYTES)} and one address",
    "copies and problems that a link": f"{MAX_LOGGED} each",
    "names that all syncs": f"{limits.MAX_RESERVED_NAMES:,}",
    "rights of a sync's token": _size(MAX_RIGHTS_BYTES),
    "syncs with metrics": f"{MAX_WITH_METRICS}",
    "problems that the registry": f"{limits.MAX_SYNC_PROBLEMS}",
    "characters of a problem": f"{limits.MAX_ORIGIN_LENGTH}",
    "lost pods of one": f"{MAX_LOSSES:,}",
    "names and addresses of a copy": f"{limits.MAX_MACHINE_NAMES}",
    "containers through which": f"{MAX_OWNERS}",
    "wait of a new pod": f"{LABELS_S:g} s",
    "copies in one request": f"{limits.MAX_COPIES_AT_ONCE}",
    "body of a request": f"{limits.MAX_COPIES_BYTES >> 10} KiB",
    # Import from Eureka or Consul
    "instances of either": f"{adapter.MAX_INSTANCES:,}",
    "size of one answer": _size(transport.MAX_ANSWER_BYTES),
    "time for an answer": f"{adapter.ANSWER_S:g} s",
    "time for Eureka's": f"{eureka.LIST_S:g} s",
    "requests at once": f"{adapter.CONCURRENT_REQUESTS}",
    "reads, and": f"{adapter.CONCURRENT_QUESTIONS}",
    # Caches and time slices
    "[fast requests": _size(MAX_KNOWN_BYTES),
    "fast requests: permitted": _size(MAX_READS_BYTES),
    "fast requests: answers": _size(MAX_ANSWERS_BYTES),
    "fast requests: whole": _size(MAX_WHOLE_BYTES),
    "our API: rendered": _size(service_lists.MAX_CACHED_BYTES),
    "fast requests: picks": _size(MAX_ROTAS_BYTES),
    "signed tokens": f"{logins.MAX_REMEMBERED:,}",
    "DNS: known": _size(known_names.MAX_NAMES_BYTES),
    "DNS: rendered": _size(listings.MAX_RECORDS_BYTES),
    "DNS: tags": _size(listings.MAX_TAGS_BYTES),
    "Eureka: rendered": _size(answers.MAX_KEPT_BYTES),
    "xDS: unused": f"{rest_answers.MAX_IDLE_RESOURCES:,} resources",
    "xDS: built": _size(resource_cache.MAX_CACHED_BYTES),
    "Consul: time": f"{pacer.TURN_S * 1000:g} ms",
    "DNS: time slice for UDP": f"{udp.TURN_S * 1000:g} ms",
    "DNS: time slice for TCP": f"{tcp.TURN_S * 1000:g} ms",
}
# What clients hear at a bound that is not one of a field.
OF_LIMITS: set[type[RegistryError]] = {
    errors.BodyTooLarge,
    connection.HeadTooLarge,
    errors.BodyTimeout,
    errors.Overloaded,
    errors.DiskLow,
    TooManyRequests,
    TooManyWatchers,
    *leaves(CatalogFull),
}


def _rows() -> list[tuple[str, str, str, str]]:
    text = (TOP / "docs/reference/limits.md").read_text()
    _, *tables = text.split("| what | bound | beyond it | metric |\n")
    rows = [table.partition("\n\n")[0].splitlines()[1:] for table in tables]
    cells = [[cell.strip() for cell in line.split("|")[1:-1]] for line in chain(*rows)]
    return [(what, bound, beyond, metric) for what, bound, beyond, metric in cells]


def test_each_bound_is_the_one_in_the_code() -> None:
    told = {what: bound for what, bound, _, _ in _rows()}
    known = sorted(BOUNDS, key=len, reverse=True)
    found = {
        what: next((BOUNDS[begin] for begin in known if what.startswith(begin)), None)
        for what in told
    }

    assert told == found, "each row needs an entry in BOUNDS, by how the row begins"
    assert len(told) == len(BOUNDS)


def test_each_answer_is_one_that_clients_get() -> None:
    statuses = {kind.code: kind.status for kind in leaves(RegistryError)}
    told = {
        (code, int(status))
        for _, _, beyond, _ in _rows()
        for status, code in re.findall(r"(\d{3}) `(\w+)`", beyond)
    }

    assert told <= statuses.items()
    assert {kind.code for kind in OF_LIMITS} <= {code for code, _ in told}


@pytest.mark.parametrize("row", _rows(), ids=lambda row: row[0][:30])
def test_each_metric_is_there(row: tuple[str, str, str, str]) -> None:
    *_, beyond, metric = row
    named = re.findall(r"`(\w+_\w+)`", metric)

    assert set(named) <= METRICS.keys()
    assert named or not re.match(r"\d{3} ", beyond)
