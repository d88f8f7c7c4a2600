"""docs/reference/limits.md has the numbers, codes and metrics of the code."""

import re

import pytest
from opentelemetry.sdk.trace.export import _DEFAULT_MAX_QUEUE_SIZE

from cluster.config import Limits
from cluster.raft import compaction, disk_room, node
from cluster.readers import feed
from registry import errors
from registry.client.asking import transport
from registry.client.asking.addresses import MAX_REPLICAS
from registry.client.calling.bodies import MAX_REQUESTS
from registry.client.locking.requests import MAX_WATCHES as LOCK_WATCHES
from registry.client.watching import disk_cache, list_files
from registry.client.watching.view import HAND_OVER_S
from registry.commands.connect.syncing.datacenter import MAX_SERVICES_CHARS
from registry.commands.login import browser, provider, saved
from registry.config.settings import Config
from registry.coordination.keys import old_values, trees
from registry.coordination.keys import writes as key_writes
from registry.coordination.keys.writes import MAX_DELETE_ROUNDS
from registry.coordination.locks import watches as lock_watches
from registry.diagnosis import client_troubles, refusals, refused_tokens
from registry.diagnosis.service_states import likely_causes
from registry.diagnosis.service_states.charts import last_hour, marks
from registry.diagnosis.service_states.series import MAX_DOWN, MAX_VERSIONS
from registry.discovery import reach
from registry.discovery.copies.coordinator import MAX_RIGHTS_BYTES, MAX_WITH_METRICS
from registry.discovery.machines import listing as machine_list
from registry.discovery.machines.records import MAX_AT_AN_ADDRESS
from registry.discovery.watch import MAX_REMEMBERED
from registry.errors import CatalogFull, RegistryError, TooManyRequests, TooManyWatchers
from registry.health import scheduler
from registry.health.leases import heartbeats
from registry.health.probes import bodies as probe_bodies
from registry.health.probes import http, resolver
from registry.http import server, watchers
from registry.http.access import audit, gate, logins, people, token_file
from registry.http.access.managing import edits
from registry.http.answers import MAX_STREAM_S
from registry.http.connections import connection, handshakes, lifetimes, open_files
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
from registry.limits.quotas.memory_model import quota_bytes
from registry.node import health_checks, issuer_fetch
from registry.node.leader_duties import NEW_SHARE, SILENT_SHARE
from registry.protocols import host_addresses, writes
from registry.protocols.consul.keys import (
    key_reads,
    session_terms,
    transactions,
    tree_reads,
)
from registry.protocols.consul.missing_features import STRANGERS_WAIT_S
from registry.protocols.consul.reading import query_cache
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
from registry.protocols.dns import known_names, listings, questions, responder, tcp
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
from registry.protocols.native.problems import leaves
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
from registry.protocols.xds.grpc import access_logs, log_blame, log_sums, stream
from registry.protocols.xds.grpc import server as grpc_server
from registry.proxy import access_log, tracing
from registry.proxy.counters import MAX_LABELED_SERVICES
from registry.proxy.records import MAX_PATH_CHARS
from registry.replication import write_queue
from registry.routing.breakers.peers import MAX_PAIRS
from registry.routing.callers import lookups
from registry.routing.canaries.verdicts import comparisons, crashes
from registry.routing.canaries.versions import MAX_SHOWN as MAX_SHOWN_VERSIONS
from registry.routing.outcomes import attribution, pending
from registry.routing.outcomes.reports import MAX_KEYED
from registry.routing.picks import leases
from registry.routing.picks.leases import ENDED_KEPT
from registry.routing.policies import preview, rules
from registry.routing.traffic import counter, onsets
from registry.state.catalog import limits
from registry.state.catalog.policies.policy_history import MAX_UNDONE
from registry.state.keys.limits import (
    KEY_LIMITS,
    MAX_KEY_BYTES,
    MAX_OPERATIONS,
    MAX_VALUE_BYTES,
)
from registry.state.locks import limits as lock_limits
from registry.support.outbound.resolver import MAX_LOOKUPS as MAX_SYSTEM_LOOKUPS
from registry.sync.datacenter.source import MAX_LOGGED
from registry.sync.docker.sharing import MAX_OWNERS
from registry.sync.importing import adapter, eureka
from registry.sync.kubernetes.lives import MAX_LOSSES
from registry.sync.kubernetes.pods import LABELS_S
from registry.telemetry import log_writer
from registry.telemetry.metric_table import METRICS
from registry.wire.states import MAX_NAMED_CALLERS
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
    "estimated memory of": f"{_size(quota_bytes(512 << 20))} at a replica with 512 MiB",
    "registrations, including machines": f"{limits.MAX_REGISTRATIONS:,}",
    "services": f"{limits.MAX_SERVICES:,}",
    "size of all registrations": _size(limits.MAX_BYTES),
    "share of these": f"{limits.LINKS_SHARE:.0%}",
    "instances of one service": "none",
    "tags of one registration": f"{limits.MAX_TAGS} ({_size(limits.MAX_TAGS_BYTES)})",
    "metadata of one registration": (
        f"{limits.MAX_METADATA_KEYS} keys ({_size(limits.MAX_METADATA_BYTES)})"
    ),
    "request body": _size(MAX_BODY_BYTES),
    "request body with a `note`": _size(MAX_EXPLAINED_BYTES),
    "streams and blocking": (
        {0.75: "three quarters of the connections"}[watchers.WATCHERS_SHARE]
    ),
    "free disk that a replica": _size(Limits().disk_low_bytes),
    # Overload
    "queue time of a costly": WAIT_S[Priority.COSTLY],
    "queue time of a registration": WAIT_S[Priority.REGISTRATION],
    "writes that wait": f"{Limits().waiting_commands:,}",
    "heartbeats that wait": f"{heartbeats.MAX_WAITING:,}",
    "registrations that wait": f"{write_queue.MAX_WAITING:,}",
    "`GET /sd/prometheus` answers": f"{prometheus.MAX_AT_ONCE}",
    # Requests and connections
    "request line, or one header": _size(connection.MAX_LINE_BYTES),
    "request line with `crashed`": _size(connection.MAX_EXPLAINED_LINE_BYTES),
    "headers of a request": f"{connection.MAX_HEADERS}",
    "time for a body": f"{_default('body_within_s'):g} s",
    "silence of a client's": f"{DEAD_AFTER_MS // 1000} s",
    "wait for the first": f"{_default('keep_alive_s'):g} s",
    "age of a connection": f"{lifetimes.MAX_AGE_S:g} s, or {lifetimes.BUSY_AGE_S:g} s"
    " at a busy leader",
    "wait for a client": f"{server.STUCK_S:g} s",
    "TLS handshakes of the last": f"{handshakes.MAX_UNFINISHED}",
    "TLS: the first": f"{server.HANDSHAKE_S:g} s each",
    "services in one page": f"{options.MAX_PAGE:,}",
    "targets in one answer": f"{prometheus.MAX_TARGETS:,}",
    # Tokens
    "length of a token": f"{gate.MAX_TOKEN_CHARS:,} characters",
    "name of a person": f"{people.MAX_NAME_CHARS} characters",
    "logins that": f"{saved.MAX_LOGINS}",
    "wait of `registry login`": (
        f"{browser.WAIT_S // 60} minutes for the person, {provider.TIMEOUT_S:g} s"
        " for the issuer"
    ),
    "file or folder": (
        f"{_size(token_file.MAX_FILE_BYTES)}, "
        f"{token_file.MAX_FILES} files, {token_file.MAX_HOLDERS:,} entries, "
        f"{token_file.MAX_ISSUERS} issuers"
    ),
    "tokens in the cluster": (
        f"{limits.MAX_TOKENS:,} entries, {_size(limits.MAX_TOKEN_BYTES)}"
    ),
    "one name among": (
        f"{edits.MAX_ENTRIES} entries of {edits.MAX_ENTRY_BYTES:,} bytes,"
        f" {edits.MAX_NAME_BYTES:,} together"
    ),
    "removed tokens": f"{limits.MAX_TOKENS:,}",
    "known tokens whose": (
        f"{refused_tokens.MAX_TOKENS}, with {refused_tokens.MAX_CLIENTS} addresses each"
    ),
    "ids of heartbeats": f"{refused_tokens.MAX_HEARTBEATS:,} each",
    "fetch of an issuer's": (
        f"{issuer_fetch.FETCH_WITHIN_S:g} s, "
        f"{_size(issuer_fetch.MAX_DOCUMENT_BYTES)}, {issuer_fetch.MAX_KEYS} keys"
    ),
    "requests of a token": "that many a second at each replica, even all at once",
    # Registrations
    "registrations that form": f"{limits.MAX_REGISTRATIONS_PER_INSTANCE}",
    "drained addresses, kept": f"{limits.MAX_DRAINS:,}",
    "vacated addresses": f"{limits.MAX_VACATED:,}",
    "registrations that one `exclusive_address:": (
        f"{limits.MAX_CLEARED} of the {limits.MAX_LOOKED_AT_TO_CLEAR:,} oldest"
    ),
    # Health checks
    "named checks of one registration": (
        f"{limits.MAX_CHECKS} ({_size(limits.MAX_CHECKS_BYTES)})"
    ),
    "id of a check": f"{limits.MAX_CHECK_ID_LENGTH} characters",
    "output of a named": f"{limits.MAX_OUTPUT_LENGTH} characters",
    "notes of a named": f"{MAX_NOTES_LENGTH} characters",
    "checks at once": f"{scheduler.MAX_AT_ONCE:,}",
    "probes of [copies'": (
        f"{scheduler.MAX_AT_ONCE // SILENT_SHARE} for silent syncs, "
        f"{scheduler.MAX_AT_ONCE // NEW_SHARE} for new copies"
    ),
    "size of the answer": _size(http.MAX_BODY_BYTES),
    "redirects of an unnamed": f"{http.MAX_REDIRECTS}",
    "redirects of a named": f"{http.MAX_REDIRECTS_OF_NAMED}",
    "wait for the body": f"{probe_bodies.MAX_WAIT_S:g} s",
    "kept body of a failed": f"{limits.MAX_BODY_LENGTH} characters",
    "registrations with kept": f"{limits.MAX_BODIES:,}",
    # Watching and routing
    "changes that a stream": f"{MAX_REMEMBERED:,}",
    "services or datacenters": f"{options.MAX_WATCHED}",
    "instances that an event": f"{event_source.MAX_OTHERS}",
    "time that the library": f"{HAND_OVER_S:g} s",
    "replicas that a client": f"{MAX_REPLICAS}",
    "one [list on disk]": _size(list_files.MAX_FILE_BYTES),
    "host names that a client": f"{MAX_SYSTEM_LOOKUPS}",
    "a folder of lists": (
        f"{list_files.MAX_FILES:,} files, {_size(list_files.MAX_FOLDER_BYTES)}"
    ),
    "time to read a list from": f"{disk_cache.LOAD_S:g} s",
    "locks that one library": f"{LOCK_WATCHES} held, {LOCK_WATCHES} wanted",
    "time for a client to read": f"{catch_up.SLOW_S:g} s",
    "crashes that": f"{crashes.MAX_CRASHES} each for {crashes.MAX_SERVICES} services",
    "services whose versions": (
        f"{comparisons.MAX_SERVICES:,}, or {comparisons.MAX_WITH_RELEASES:,}"
        f" with canaries; {comparisons.MAX_VERSIONS} versions each;"
        f" {comparisons.MAX_EXTRA_BYTES // 10**6} MB for keys"
    ),
    "policies": f"{limits.MAX_POLICIES:,}",
    "routes recorded by `apply`": f"{limits.MAX_POLICIES:,}",
    "one policy": (
        f"{_size(rules.MAX_POLICY_BYTES)}, {rules.MAX_ROUTES} routes, "
        f"{rules.MAX_FAILOVER} services to fail over to"
    ),
    "policy history": (
        f"{MAX_UNDONE} manual changes per service;"
        f" {_size(limits.MAX_PAST_POLICY_BYTES)} in all"
    ),
    "policy preview": (
        f"{preview.MAX_VERSIONS} versions for each route,"
        f" {preview.MAX_WARNINGS} warnings"
    ),
    "picks in one request": f"{route_options.MAX_PICKS}",
    "instances in one request": f"{route_options.MAX_ON_TRIAL}",
    "reports in one request": f"{report_rules.MAX_REPORTS:,}",
    "body of `POST": _size(report.MAX_BODY_BYTES),
    "paths and instances that": (
        f"{log_blame.MAX_PATHS} and {log_blame.MAX_INSTANCES:,} for each service;"
        f" {_size(log_sums.MAX_BLAME_BYTES)} in all"
    ),
    "instances whose routing keys": f"{MAX_KEYED:,}",
    "pairs of a caller and an instance": f"{MAX_PAIRS:,}",
    "requests whose chunked": f"{MAX_REQUESTS:,}",
    "tracked picks at one replica": f"{leases.MAX_LEASES:,}",
    "instances whose calls": f"{pending.MAX_INSTANCES:,}",
    # Locks
    "locks that are": f"{lock_limits.MAX_LOCKS:,}",
    "TTL of a lock": f"{lock_limits.MIN_TTL_S:g} to {lock_limits.MAX_TTL_S:g} s",
    "`holder` of a lock": f"{lock_limits.MAX_HOLDER_CHARS} characters",
    "queue time of a request": WAIT_S[Priority.LOCK],
    "requests for locks": f"{write_queue.MAX_WAITING:,}",
    "rows of `/locks`": f"{options.MAX_PAGE:,}",
    "locks whose last": f"{lock_watches.MAX_REMEMBERED:,}",
    # Consul's writes
    "id of a service": f"{MAX_ID_LENGTH} characters",
    "tagged addresses, ports": _size(limits.MAX_ANNOTATIONS_BYTES),
    "`Ports` of a service": f"{MAX_PORTS}",
    "registrations that `catalog/deregister`": f"{MAX_OF_A_NODE:,}",
    "machines registered along": f"{MAX_DESCRIBED_NODES:,}",
    "machines selected by": f"{MAX_AT_AN_ADDRESS}",
    "services or zones": f"{machine_list.MAX_NAMES}",
    "`TaggedAddresses` of a node": f"{MAX_NODE_ADDRESSES}",
    # Consul's reads
    "queries that a replica": f"{QUERIES.queries:,}",
    "queries about one service": f"{QUERIES.of_scope:,}",
    "memory for the answers": _size(QUERIES.size_bytes),
    "time to build": f"{query_cache.ANSWER_WITHIN_S:g} s",
    "spellings of a name": f"{query_cache.MAX_SPELLINGS}",
    "wait for a key": f"{STRANGERS_WAIT_S:g} s",
    "characters of a filter": f"{expressions.MAX_CHARS:,}",
    "comparisons in a filter": f"{expressions.MAX_COMPARISONS}",
    "depth of a filter": f"{expressions.MAX_DEPTH}",
    "characters of a filter's": f"{expressions.MAX_PATTERN_CHARS}",
    "expanded length of a filter's": f"{patterns.MAX_WRITTEN_OUT} characters",
    "memory of a compiled": _size(patterns.MAX_BYTES),
    # Keys and sessions
    "keys in the store": f"{KEY_LIMITS.keys:,}",
    "size of all keys": _size(KEY_LIMITS.size_bytes),
    "reserve of a full": (
        f"{KEY_LIMITS.reserve_keys:,} keys and "
        f"{_size(KEY_LIMITS.reserve_bytes)}, for writes that add up to "
        f"{_size(KEY_LIMITS.small_growth_bytes)}"
    ),
    "length of a key": _size(MAX_KEY_BYTES),
    "size of a value": _size(MAX_VALUE_BYTES),
    "sessions, including those": f"{KEY_LIMITS.sessions:,}",
    "keys that one session": f"{KEY_LIMITS.keys_per_session:,}",
    "checks in one list": f"{session_terms.MAX_CHECKS}",
    "name or node": f"{session_terms.MAX_TEXT_CHARS} characters",
    "operations of a transaction": f"{MAX_OPERATIONS}",
    "body of a transaction": _size(transactions.MAX_TRANSACTION_BYTES),
    "keys under the prefixes": f"{KEY_LIMITS.touched_keys:,}",
    "rounds of one `DELETE`": f"{MAX_DELETE_ROUNDS}",
    "rows of `/keys`": f"{keys.SHOWN}, with `limit` up to {options.MAX_PAGE:,}",
    "keys that `/sessions`": f"{keys.MAX_NAMED_KEYS}",
    # Large values and long lists
    "total size of bodies": _size(large_bodies.MAX_HELD_BYTES),
    "total size of waiting writes of up": _size(key_writes.SMALL_WAITING_BYTES),
    "total size of waiting writes that are": _size(key_writes.LARGE_WAITING_BYTES),
    "memory for lists": _size(trees.MAX_BYTES),
    "memory for replaced": _size(old_values.MAX_BYTES),
    "time to read": f"{MAX_STREAM_S:g} s",
    # DNS
    "query packet": f"{questions.MAX_QUESTION_BYTES:,} bytes",
    "UDP answer without": _size(questions.LEAST_UDP_BYTES),
    "UDP answer with EDNS": _size(questions.MAX_UDP_BYTES),
    "TCP answer": f"{responder.MAX_TCP_BYTES:,} bytes",
    "hosts followed to resolve": f"{listings.MAX_FOLLOWED}",
    "addresses of a host": f"{resolver.MAX_ADDRESSES}",
    "TCP connections": f"up to {open_files.MAX_FOR_DNS}",
    "time to send": f"{tcp.IDLE_S:g} s",
    "new host names": f"{host_addresses.MAX_AT_ONCE}",
    "host names resolved": f"{host_addresses.MAX_REFRESHED_PER_S} a second",
    # Eureka
    "id, name or address": f"{instances.MAX_TEXT_LENGTH} characters",
    "URL, or list": f"{limits.MAX_HEALTH_ENDPOINT_LENGTH:,} characters",
    "all texts of an instance": _size(limits.MAX_ANNOTATIONS_BYTES),
    "XML elements of a registration": f"{bodies.MAX_XML_ELEMENTS:,}",
    "XML levels of a registration": f"{bodies.MAX_XML_DEPTH}",
    "unpacked body of a registration": _size(MAX_BODY_BYTES),
    "tries of a conflicting": f"{writes.MAX_TRIES}",
    "deleted or moved": f"{mirror.MAX_DELETED:,} in {mirror.DELTA_S / 60:g} minutes",
    "lists that are": f"{answers.MAX_RENDERINGS:,}",
    "age of a list": f"{answers.REUSE_S:g} s",
    "time for which deltas": f"{paths.DELTAS_WITHOUT_LEADER_S:g} s",
    "time to answer a read": f"{paths.ANSWER_WITHIN_S:g} s",
    # xDS
    "body of a REST": _size(rest.MAX_BODY_BYTES),
    "names in a REST": f"{rest_requests.MAX_NAMES:,}",
    "characters of a name": f"{subsets.MAX_CLUSTER_CHARS:,}",
    "characters of a subset's": f"{subsets.MAX_CLUSTER_CHARS:,}",
    "former policies of a service": f"{former_policies.MAX_RECENT}",
    "gRPC connections": f"up to {open_files.MAX_FOR_XDS:,}",
    "gRPC streams": f"{STREAMS.streams:,}",
    "streams of reports": "half the gRPC connections",
    "message of reports": _size(access_logs.MAX_MESSAGE_BYTES),
    "reports in progress": _size(STREAMS.log_bytes),
    "age of a report": f"about {access_logs.MAX_AGE_S} s",
    "names of one type": f"{STREAMS.names:,}",
    "resources that all": f"{STREAMS.names_in_all:,}",
    "request in a stream": _size(grpc_server.MAX_REQUEST_BYTES),
    "time for the first": f"{STREAMS.first_request_s:g} s",
    "time for a client to acknowledge": f"{STREAMS.answer_s:g} s",
    "time for a handshake": f"{_grpc_s('server_handshake_timeout'):g} s",
    "time without a stream": "{:g} to {:g} s".format(
        *(n * _grpc_s("max_connection_idle") for n in (1, 2))
    ),
    "time to answer a ping": f"{_grpc_s('keepalive_timeout'):g} s",
    "pings of a client": (
        f"{1 / _grpc_s('http2.min_ping_interval_without_data'):g} a second"
    ),
    "characters of a rejection's": f"{rejections.MAX_REASON_CHARS:,}",
    # Outages and callers
    "remembered outages, dismissals": f"{limits.MAX_OUTAGES:,}",
    "services with recent": f"{limits.MAX_SETBACKS:,}",
    "expectations by operators": f"{limits.MAX_EXPECTATIONS:,}",
    "expectations kept from": f"{limits.MAX_EXPECTATIONS:,}",
    "outages with their": f"{MAX_DOWN}",
    "other services with their": f"{Config().metrics.max_services}",
    "known callers in all": f"{limits.MAX_DEPENDENCIES:,}",
    "known callers of one service": f"{limits.MAX_CALLERS}",
    "known callers of unknown": f"{limits.MAX_UNKNOWN_DEPENDENCIES:,}",
    "look-ups that wait": f"{lookups.MAX_PENDING:,}",
    "Consul clients known": f"{MAX_FOLLOWERS:,}",
    "rows of `/states`": f"{states.SHOWN_STATES}",
    "rows of `/outages`": f"{outages.SHOWN_OUTAGES}",
    "rows of `/dependencies`": f"{outages.SHOWN_DEPENDENCIES}",
    # Versions and their calls
    "counts of versions": f"{counter.VERSIONS_BYTES // 1024} KiB",
    "services counted by key": (
        f"{counter.MAX_WITH_KEYS}; with releases {counter.MAX_RELEASES_WITH_KEYS}"
    ),
    "counts of instances": f"{counter.INSTANCES_BYTES // 1024} KiB",
    "time that counts": f"{counter.MAX_WAIT_S:g} s",
    "versions counted per": f"{counter.MAX_VERSIONS}",
    "instances counted per": f"{counter.MAX_INSTANCES:,}",
    "instances whose counts": f"{counter.MAX_PENDING:,}",
    "ended instances that a report": f"{attribution.MAX_ENDED:,}",
    "expired tracked picks": f"{ENDED_KEPT:,}",
    "instances in `/traffic`": f"{SHOWN_INSTANCES:,}",
    "versions in `/traffic`": f"{MAX_SHOWN_VERSIONS}",
    "callers without policies": f"{MAX_NAMED_CALLERS}",
    "versions of a service": f"{last_hour.MAX_VERSIONS}",
    "versions of all": f"{last_hour.MAX_KEPT:,}",
    "outages marked in a service's": f"{marks.MAX_OUTAGES}",
    "services with such": f"{marks.MAX_SERVICES:,}",
    "versions with metrics": f"{MAX_VERSIONS}",
    "versions with metrics in all": f"{2 * Config().metrics.max_services:,}",
    # History and logs
    "history of one service": f"{limits.MAX_HISTORY_OF_SERVICE:,} changes",
    "history of all": f"{limits.MAX_HISTORY:,} changes",
    "history of other": f"{limits.MAX_REMOTE_HISTORY:,} changes",
    "remembered registrations that have": (
        f"{limits.MAX_GONE:,} ({_size(limits.MAX_GONE_BYTES)})"
    ),
    "remembered registrations that ended": (
        f"{limits.MAX_ENDED:,} ({_size(limits.MAX_ENDED_BYTES)})"
    ),
    "time for which both": "a day",
    "names and tags": f"{limits.MAX_LEFT_CLAIMS:,}, for a day",
    "reserved tags of one service": f"{limits.MAX_LEFT_TAGS_OF_SERVICE}",
    "refused writes, and warnings": f"{refusals.KEPT:,}",
    "registrations with an invalid check": f"{refusals.KEPT:,}",
    "problems of Consul's": f"{client_troubles.KEPT} of each kind",
    "log lines that wait": f"{log_writer.MAX_LINES:,} or {_size(log_writer.MAX_BYTES)}",
    "audit records of one kind": _size(audit.MAX_KIND_BYTES),
    "refusals of one code": f"{audit.MAX_REFUSALS} in a second",
    # Disk and snapshots
    "connected read replicas": str(feed.MAX_READERS),
    "snapshots that a member sends to read": "1",
    "applied entries that a member keeps": _size(Limits().trailing_bytes),
    "time in which a read replica takes": f"{feed.STUCK_S:g} s",
    "free inodes that a replica": str(disk_room.MIN_INODES),
    "snapshots fetched at once": f"{snapshot.MAX_AT_ONCE}",
    "log that the leader": (
        f"{compaction.CATCH_UP_RATIO} times the snapshot, from "
        f"{_size(compaction.CATCH_UP_RATIO * Limits().snapshot_log_min_bytes)} to "
        f"{_size(Limits().catch_up_max_bytes)}"
    ),
    "time that the leader keeps": f"{node.FOLLOWER_GONE_S:g} s",
    # Syncs
    "syncs": f"{limits.MAX_SYNCS:,}",
    "links to other": f"{limits.MAX_LINKS}",
    "patterns of a link's": (
        f"{limits.MAX_LINK_PATTERNS} each; those of `--service` "
        f"{MAX_SERVICES_CHARS:,} characters together"
    ),
    "annotations of a link's": _size(shared_annotations.MAX_BYTES),
    "copies and problems": f"{MAX_LOGGED} each",
    "syncs with their": f"{MAX_WITH_METRICS}",
    "stored problems of a sync": f"{limits.MAX_SYNC_PROBLEMS}",
    "characters of a problem": f"{limits.MAX_ORIGIN_LENGTH}",
    "stored rights of a sync's": _size(MAX_RIGHTS_BYTES),
    "lost pods of a Kubernetes": f"{MAX_LOSSES:,}",
    "names and addresses": f"{limits.MAX_MACHINE_NAMES}",
    "containers in a chain": f"{MAX_OWNERS}",
    "wait of a new": f"{LABELS_S:g} s",
    "names reserved for namespaces": f"{limits.MAX_RESERVED_NAMES:,}",
    "copies in one request": f"{limits.MAX_COPIES_AT_ONCE}",
    "body of a request": f"{limits.MAX_COPIES_BYTES >> 10} KiB",
    # Import from Eureka or Consul
    "instances of either": f"{adapter.MAX_INSTANCES:,}",
    "size of one answer": _size(transport.MAX_ANSWER_BYTES),
    "time for an answer": f"{adapter.ANSWER_S:g} s",
    "time for Eureka's": f"{eureka.LIST_S:g} s",
    "reads, and writes": f"{adapter.CONCURRENT_QUESTIONS}",
    # The proxy
    "lines that wait for the access": (
        f"{log_writer.MAX_LINES:,} ({_size(log_writer.MAX_BYTES)})"
    ),
    "characters of a logged path": f"{MAX_PATH_CHARS:,}",
    "characters of a logged request": f"{access_log.MAX_WORD_CHARS}",
    "services with a label in": f"{MAX_LABELED_SERVICES}",
    "spans that wait": f"{_DEFAULT_MAX_QUEUE_SIZE:,}, or `OTEL_BSP_MAX_QUEUE_SIZE`",
    "wait of a stopping proxy": (
        f"{access_log.FLUSH_S:g} s for lines, {tracing.FLUSH_S:g} s for spans"
    ),
    # Caches
    "[fast requests": _size(MAX_KNOWN_BYTES),
    "fast requests: permitted": _size(MAX_READS_BYTES),
    "fast requests: answers": _size(MAX_ANSWERS_BYTES),
    "fast requests: whole": _size(MAX_WHOLE_BYTES),
    "fast requests: picks": _size(MAX_ROTAS_BYTES),
    "HTTP API: unfiltered": _size(service_lists.MAX_CACHED_BYTES),
    "verified signed tokens": f"{logins.MAX_REMEMBERED:,}",
    "keys: values above": _size(key_reads.MAX_SHARED_BYTES),
    "keys: shared part": _size(tree_reads.MAX_SHARED_BYTES),
    "DNS: known names": _size(known_names.MAX_NAMES_BYTES),
    "DNS: rendered records": _size(listings.MAX_RECORDS_BYTES),
    "DNS: tags": _size(listings.MAX_TAGS_BYTES),
    "Eureka: rendered lists": _size(answers.MAX_KEPT_BYTES),
    "xDS: unused REST": f"{rest_answers.MAX_IDLE_RESOURCES:,} resources",
    "states: routed services": f"{reach.MAX_KEPT:,}",
    "failing addresses": f"{limits.MAX_SETBACKS:,}",
    "services with failing calls": f"{limits.MAX_SETBACKS:,}",
    "services whose usual latency": f"{limits.MAX_SETBACKS:,}",
    "dependencies whose onset": f"{onsets.MAX_ONSETS:,} each",
    "dependencies whose calls are compared": f"{limits.MAX_DEPENDENCIES:,}",
    "services that the search for a likely": f"{likely_causes.MAX_VISITED}",
    "xDS: built resources": _size(resource_cache.MAX_CACHED_BYTES),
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


def _table_rows(first_column: str) -> list[dict[str, str]]:
    """Return the rows of all tables that begin with this column, by column name."""
    text = (TOP / "docs/reference/limits.md").read_text()
    found = []
    for paragraph in text.split("\n\n"):
        if paragraph.startswith(f"| {first_column} |"):
            names, _, *rows = (
                [cell.strip() for cell in line.split("|")[1:-1]]
                for line in paragraph.splitlines()
            )
            found += [dict(zip(names, row, strict=True)) for row in rows]
    return found


def test_each_bound_is_the_one_in_the_code() -> None:
    told = {row["what"]: row["limit"] for row in _table_rows("what")}
    known = sorted(BOUNDS, key=len, reverse=True)
    found = {
        what: next((BOUNDS[begin] for begin in known if what.startswith(begin)), None)
        for what in told
    }

    assert told == found, "each row needs an entry in BOUNDS, by how the row begins"
    assert len(told) == len(BOUNDS)


def test_the_connections_follow_from_the_open_files(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    rows = _table_rows("`ulimit -Hn`")

    assert rows
    for row in rows:
        files, *told = (int(cell.replace(",", "")) for cell in row.values())
        monkeypatch.setattr(health_checks, "read_limit", lambda n=files: (n, n))
        assert told == [
            open_files.connections_allowed(files),
            open_files.for_dns(files),
            open_files.for_xds(files),
            health_checks.max_probes(),
        ]


def test_each_answer_is_one_that_clients_get() -> None:
    statuses = {kind.code: kind.status for kind in leaves(RegistryError)}
    answers = "\n".join(row.get("beyond the limit", "") for row in _table_rows("what"))
    told = {
        (code, int(status)) for status, code in re.findall(r"(\d{3}) `(\w+)`", answers)
    }

    assert told <= statuses.items()
    assert {kind.code for kind in OF_LIMITS} <= {code for code, _ in told}


def test_each_metric_exists() -> None:
    text = (TOP / "docs/reference/limits.md").read_text()
    named = set(re.findall(r"`(registry_\w+)`", text))

    assert named
    assert named <= METRICS.keys()
