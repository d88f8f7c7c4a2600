"""Every metric: its name, kind, help text and labels. A literal table.

A scrape and docs/reference/metrics.md (`make metrics`) both use it. No label holds the id or the
address of a service, because the number of series must not grow with the catalog.
"""

from collections.abc import Iterator

from registry.errors import NotReplicated, OutcomeUnknown, RegistryError

COUNTER = "counter"
GAUGE = "gauge"
HISTOGRAM = "histogram"

# Kind, help, and the names of the labels, separated by spaces.
Row = tuple[str, str] | tuple[str, str, str]

# The group that `services_text` writes. Each of its metrics has a label.
SERVICES = "Services"

# Group -> metric -> row.
GROUPS: dict[str, dict[str, Row]] = {
    "Catalog": {
        "registry_services_total": (GAUGE, "Total registered services (instances)"),
        "registry_services_healthy": (GAUGE, "Healthy services count (instances)"),
        "registry_service_names": (GAUGE, "Services with at least one registration"),
        "registry_registrations": (GAUGE, "Registrations; several may share one address"
            " and count as one instance"),
        "registry_registrations_bytes": (GAUGE, "Size of all registrations, measured as"
            " their commands in the Raft log"),
        "registry_registrations_gone": (GAUGE, "Expired registrations that a heartbeat"
            " would bring back"),
        "registry_registrations_barred": (GAUGE, "Registrations that a name does not"
            " reach, as another token's service had it first"),
        "registry_names_reserved": (GAUGE, "Names and tags that a service keeps for a"
            " day after its last registration with them"),
        "registry_remote_instances": (GAUGE, "Instances that links have copied from"
            " other datacenters. The counts above leave them out, but not the size"),
        "registry_remote_instances_healthy": (GAUGE, "Those of them that are healthy"),
        "registry_addresses_drained": (GAUGE, "Drained addresses"),
        "registry_shared_addresses": (GAUGE, "Addresses where more than one service is"
            " registered"),
        "registry_catalog_index": (GAUGE, "Raft index of the last change in the"
            " catalog"),
    },
    SERVICES: {
        "registry_services_in_state": (GAUGE, "Services that have an instance or a"
            " problem: down, degraded, healthy, idle or dismissed", "state"),
        "registry_services_left_out": (GAUGE, "Those of them that have no series of"
            " their own, because of a limit or `auth.open_metrics`", "state"),
        "registry_services_down": (GAUGE, "Services that are down: ended, failing or"
            " missed", "reason"),
        "registry_services_failed_over": (GAUGE, "Services that are degraded because"
            " they are failed over to this linked datacenter", "to"),
        "registry_link_services_needed": (GAUGE, "Services that run only in the"
            " datacenter of this link, and have had callers here within the last hour",
            "sync"),
        "registry_services_unserved": (GAUGE, "Services whose calls fail, and unknown"
            " names that callers ask for; not those that may be empty"),
        "registry_instances_failed": (GAUGE, "Instances that are lost or unhealthy,"
            " unless their service may be empty or is dismissed"),
        "registry_service_down": (GAUGE, "1 for each service that is down, up to 200",
            "service_name"),
        "registry_service_down_together": (GAUGE, "How many services went down within"
            " the same minute as this one; only for the largest group of 5 or more",
            "service_name"),
        "registry_service_was_down": (GAUGE, "1 for three minutes after a service has"
            " come back from a failure", "service_name"),
        "registry_service_failed_over": (GAUGE, "1 while a service is degraded because"
            " it is failed over to this datacenter", "service_name to"),
        "registry_service_state": (GAUGE, "1 for the state of a service",
            "service_name state"),
        "registry_service_problem": (GAUGE, "1 for each problem of a service: crashing,"
            " lost, unhealthy, missed, unrouted, cut_off, too_few, no_leader,"
            " calls_fail, worse_version or failed_over",
            "service_name state problem"),
        "registry_service_instances": (GAUGE, "Instances that are listed, unhealthy,"
            " cut_off, starting, drained or lost", "service_name kind"),
        "registry_service_expected_instances": (GAUGE, "How many instances a service"
            " should list, if that is declared", "service_name"),
        "registry_service_calls_per_second": (GAUGE, "Calls that clients have reported"
            " to any replica, over the last minute", "service_name"),
        "registry_service_error_ratio": (GAUGE, "The share of these calls that failed,"
            " from 0 to 1", "service_name"),
        "registry_service_latency_seconds": (GAUGE, "The 50th, 95th and 99th percentile"
            " of their latency, within 10 %", "service_name percentile"),
        "registry_service_contact": (GAUGE, "1 if the metadata of a service names an"
            " owner or a runbook; `runbook_url` is the runbook if that is a link by"
            " http or https", "service_name owner runbook runbook_url"),
        "registry_version_listed_instances": (GAUGE, "The listed instances of one"
            " version of a service", "service_name version"),
        "registry_version_share_ratio": (GAUGE, "The share of the calls that the policy"
            " really gives this version, from 0 to 1", "service_name version"),
        "registry_version_calls_per_second": (GAUGE, "Calls to this version that"
            " clients have reported, over the last minute", "service_name version"),
        "registry_version_error_ratio": (GAUGE, "The share of these calls that failed,"
            " from 0 to 1", "service_name version"),
        "registry_version_latency_seconds": (GAUGE, "The 50th, 95th and 99th percentile"
            " of their latency, within 10 %", "service_name version percentile"),
        "registry_version_verdict": (GAUGE, "1 for the verdict on a version: good,"
            " worse, too_few_calls, failing or alone", "service_name version verdict"),
        "registry_versions_left_out": (GAUGE, "Versions that have no series because of"
            " a limit, although their service has some"),
    },
    "Callers": {
        "registry_dependencies": (GAUGE, "Known pairs of a caller and a service"),
        "registry_lookups_dropped_total": (COUNTER, "Look-ups whose caller was not"
            " noted because of a limit"),
        "registry_version_calls_dropped_total": (COUNTER, "Reported calls that may be"
            " missing in the figures of versions, because of a limit or a change of"
            " leader"),
        "registry_instance_calls_dropped_total": (COUNTER, "The same for the figures of"
            " instances"),
    },
    "Syncs": {
        "registry_syncs": (GAUGE, "Syncs that are current, applied, stale, gone or"
            " expired", "state"),
        "registry_sync_age_seconds": (GAUGE, "Time since a sync last reported a current"
            " list of its source, not counting namespaces without copies;"
            " normally up to 5. Missing after `--once`, and for a"
            " sync of containers or files that has ended without copies, or is silent"
            " while all its copies are drained", "sync"),
        "registry_sync_copies": (GAUGE, "Registrations that a sync keeps. The link to"
            " the datacenter `west` is the sync `@west`", "sync"),
        "registry_sync_problems": (GAUGE, "Files, containers, Services and copies that"
            " a sync cannot list", "sync"),
    },
    "Keys and sessions": {
        "registry_keys": (GAUGE, "Keys in the store"),
        "registry_keys_limit": (GAUGE, "How many keys there may be"),
        "registry_keys_bytes": (GAUGE, "Size of all keys with their values"),
        "registry_keys_limit_bytes": (GAUGE, "How large they may be together"),
        "registry_sessions": (GAUGE, "Sessions, also ended ones during their"
            " lock-delay"),
        "registry_sessions_limit": (GAUGE, "How many sessions there may be"),
        "registry_sessions_endless": (GAUGE, "Sessions that can never end by"
            " themselves, as they have neither a TTL nor a check"),
        "registry_sessions_ended_total": (COUNTER, "Sessions that this replica has"
            " ended: destroyed for a client, or as the leader not_renewed or"
            " check_failed", "cause"),
    },
    "Locks and elections": {
        "registry_locks_held": (GAUGE, "Locks that are held, with those of elections"),
        "registry_locks_delayed": (GAUGE, "Locks that have ended, and are not granted"
            " until the TTL of their last holder has passed"),
        "registry_locks_limit": (GAUGE, "With so many that are held or delayed, only"
            " elections get a new lock"),
        "registry_locks_all_delayed": (GAUGE, "1 during the first 60 s of a restored"
            " cluster, in which it grants no lock"),
        "registry_locks_granted_total": (COUNTER, "Locks that were granted while this"
            " replica was the leader"),
        "registry_locks_ended_total": (COUNTER, "Locks that have ended while this"
            " replica was the leader: released, not_renewed, not_listed or broken",
            "cause"),
    },
    "Requests": {
        "registry_requests_total": (COUNTER, "Total API requests",
            "method route status"),
        "registry_request_duration_seconds": (HISTOGRAM, "Time from a request to its"
            " answer, without streams, reads that wait for a change, and the long wait"
            " of a heartbeat",
            "method route"),
        "registry_fast_answers_total": (COUNTER, "Requests answered by the fast path,"
            " without aiohttp"),
        "registry_fast_duration_seconds": (HISTOGRAM, "Time from a request to its"
            " answer on the fast path; cached answers are sampled", "method route"),
        "registry_refusals_total": (COUNTER, "Writes answered with an error, by error"
            " code", "code"),
        "registry_connections_refused_total": (COUNTER, "Connections closed at once"
            " because too many were open"),
        "registry_connections_cut_off_total": (COUNTER, "Connections closed because the"
            " client sent or read nothing"),
        "registry_requests_waiting": (GAUGE, "Requests waiting in the queue because the"
            " replica is overloaded"),
        "registry_requests_shed_total": (COUNTER, "Requests answered with 503 after"
            " waiting too long in the queue", "kind"),
    },
    "Watching": {
        "registry_watchers": (GAUGE, "Clients that wait for changes, by streams or"
            " blocking queries"),
        "registry_watch_streams": (GAUGE, "Open event streams"),
        "registry_watch_events_total": (COUNTER, "Events sent, over all event streams"),
        "registry_watch_resets_total": (COUNTER, "Streams that had to send the whole"
            " state again"),
        "registry_watch_cut_off_total": (COUNTER, "Streams closed because the client"
            " did not read them"),
    },
    "Other protocols": {
        "registry_consul_queries": (GAUGE, "Consul queries whose answers are kept up to"
            " date"),
        "registry_consul_query_bytes": (GAUGE, "Memory used by the answers to Consul"
            " queries"),
        "registry_host_names": (GAUGE, "Host names of instances that this replica"
            " resolves, for DNS and xDS"),
        "registry_host_names_unresolved": (GAUGE, "Host names that do not resolve: they"
            " do not exist, or the name server does not answer"),
        "registry_xds_rejections_total": (COUNTER, "Configurations that xDS clients"
            " rejected, over REST or gRPC", "type"),
    },
    "DNS, where it is served": {
        "registry_dns_questions_total": (COUNTER, "DNS queries answered, by response"
            " code", "rcode"),
        "registry_dns_truncated_total": (COUNTER, "DNS answers truncated because not"
            " all records fit"),
        "registry_dns_malformed_total": (COUNTER, "Packets dropped because they were"
            " not DNS queries"),
        "registry_dns_connections": (GAUGE, "Open TCP connections for DNS"),
        "registry_dns_connections_cut_off_total": (COUNTER, "TCP connections closed"
            " because they were idle, or to make room"),
        "registry_dns_cache_bytes": (GAUGE, "Memory used by the cache of rendered DNS"
            " records"),
    },
    "xDS over gRPC, where it is served": {
        "registry_xds_streams": (GAUGE, "Open xDS streams"),
        "registry_xds_responses_total": (COUNTER, "Responses sent, over all xDS"
            " streams", "type"),
        "registry_xds_streams_cut_off_total": (COUNTER, "Streams ended because the"
            " client sent no request, or did not answer a response"),
    },
    "Certificates": {
        "registry_certificate_ends_timestamp_seconds": (GAUGE, "When the current"
            " certificate expires: `http` for clients, `raft` for the other"
            " replicas", "purpose"),
        "registry_certificate_ends_soon": (GAUGE, "1 if the certificate should be"
            " renewed now", "purpose"),
    },
    "Login by ServiceAccount": {
        "registry_issuer_keys": (GAUGE, "Usable keys of an issuer of tokens; with 0,"
            " its accounts cannot log in", "issuer"),
    },
    "Raft": {
        "registry_raft_term": (GAUGE, "Current Raft term"),
        "registry_raft_is_leader": (GAUGE, "1 on the leader"),
        "registry_raft_caught_up": (GAUGE, "1 if this replica may answer reads"),
        "registry_cluster_new": (GAUGE, "1 for half an hour after this process has"
            " founded a cluster with an empty catalog"),
        "registry_raft_contact_age_seconds": (GAUGE, "Time since this replica last"
            " heard from the leader"),
        "registry_raft_lag_seconds": (GAUGE, "How far this replica's catalog may be"
            " behind the leader's; 0 up to 2 s"),
        "registry_raft_applied_index": (GAUGE, "Last index that was applied"),
        "registry_raft_commit_index": (GAUGE, "Last index that was committed"),
        "registry_raft_last_index": (GAUGE, "Last index in the log"),
        "registry_raft_peer_up": (GAUGE, "1 if this replica reaches the peer", "peer"),
        "registry_raft_peer_lag": (GAUGE, "Entries that the peer has not applied yet,"
            " as of about a second ago", "peer"),
        "registry_raft_elections_won_total": (COUNTER, "Elections won by this replica"),
        "registry_raft_pre_vote_rounds_total": (COUNTER, "Rounds in which this replica"
            " asked for pre-votes"),
    },
    "Writes": {
        "registry_proposals_total": (COUNTER, "Writes proposed by this replica, by"
            " result; `refused` includes each lost `cas` or `acquire`, and is no"
            " fault", "result"),
        "registry_proposal_duration_seconds": (HISTOGRAM, "Time from a proposal to its"
            " outcome, refusals included"),
        "registry_raft_batches_total": (COUNTER, "Batches of commands proposed by this"
            " replica"),
        "registry_raft_commands_total": (COUNTER, "Commands proposed by this replica"),
        "registry_raft_attempts_total": (COUNTER, "Times that a batch was proposed,"
            " retries included"),
        "registry_raft_expired_total": (COUNTER, "Commands that timed out without an"
            " outcome"),
        "registry_raft_waiting_commands": (GAUGE, "Commands that wait for the next log"
            " entry"),
        "registry_raft_duplicates_total": (COUNTER, "Repeated batches in the log, which"
            " were not applied again"),
        "registry_raft_internal_refusals_total": (COUNTER, "Commands that failed on all"
            " replicas because of a bug"),
    },
    "Between replicas": {
        "registry_raft_divergence_checks_total": (COUNTER, "Comparisons of this"
            " replica's state with the leader's"),
        "registry_raft_stale_messages_total": (COUNTER, "Raft messages dropped because"
            " they were late or from another cluster"),
        "registry_raft_peers_refused_total": (COUNTER, "Peers refused when they"
            " connected"),
        "registry_raft_rollbacks_found_total": (COUNTER, "Times that this replica's"
            " disk was found rolled back to an older state"),
        "registry_raft_links_up": (GAUGE, "Open connections to peers"),
        "registry_raft_links_rejected_total": (COUNTER, "Connections rejected at the"
            " Raft port"),
        "registry_raft_link_bytes_sent_total": (COUNTER, "Bytes sent to peers"),
        "registry_raft_link_bytes_received_total": (COUNTER, "Bytes received from"
            " peers"),
    },
    "Disk": {
        "registry_raft_sync_duration_seconds": (HISTOGRAM, "Time to sync Raft log"
            " records to disk"),
        "registry_raft_syncs_total": (COUNTER, "Syncs of the log to disk"),
        "registry_raft_slow_syncs_total": (COUNTER, "Syncs that took longer than an"
            " election timeout"),
        "registry_raft_last_sync_seconds": (GAUGE, "Duration of the last sync, or of"
            " the running sync if that is longer"),
        "registry_raft_disk_free_bytes": (GAUGE, "Free space on the disk of the data"
            " directory; below 64 MiB the replica refuses writes"),
        "registry_raft_disk_free_inodes": (GAUGE, "Free inodes on the disk of the data"
            " directory; below 100 the replica refuses writes"),
        "registry_raft_snapshot_index": (GAUGE, "Last index in the newest snapshot"),
        "registry_raft_snapshot_bytes": (GAUGE, "Size of the newest snapshot"),
        "registry_raft_snapshots_made_total": (COUNTER, "Snapshots written"),
        "registry_raft_snapshots_installed_total": (COUNTER, "Snapshots received from"
            " peers and installed"),
        "registry_raft_snapshots_sent_total": (COUNTER, "Snapshots sent to peers"),
        "registry_raft_snapshots_rejected_total": (COUNTER, "Damaged snapshots received"
            " from peers"),
        "registry_snapshot_saved_timestamp_seconds": (GAUGE, "When a backup was last"
            " taken from this replica; 0 if none since it started"),
        "registry_snapshot_unconfirmed_timestamp_seconds": (GAUGE, "When a backup was"
            " last downloaded without confirmation that it was stored, for example by"
            " curl; 0 if none since the replica started"),
    },
    "Leases and health checks": {
        "registry_leases": (GAUGE, "Leases whose expiry the leader tracks"),
        "registry_evictions_total": (COUNTER, "Registrations that the leader ended, by"
            " cause", "cause"),
        "registry_evictions_held": (GAUGE, "1 while evictions are on hold, because too"
            " many leases ran out, or copies of silent syncs failed, at once"),
        "registry_leases_silent": (GAUGE, "During such a hold, the leases and copies"
            " that are silent, unless they are drained or their service may be empty"),
        "registry_eviction_holds_total": (COUNTER, "Times that evictions were put on"
            " hold"),
        "registry_revivals_total": (COUNTER, "Expired registrations that a heartbeat"
            " brought back"),
        "registry_health_checks_total": (COUNTER, "Health checks performed"),
        "registry_health_check_failures_total": (COUNTER, "Failed health checks"),
        "registry_health_check_duration_seconds": (HISTOGRAM, "Duration of health"
            " checks, failed ones included", "kind"),
        "registry_health_checks_scheduled": (GAUGE, "Checks that this replica runs"
            " as the leader"),
        "registry_health_checks_under_way": (GAUGE, "Health checks in progress"),
        "registry_health_check_lag_seconds": (GAUGE, "How late the last health check"
            " began"),
        "registry_health_checks_inconclusive": (GAUGE, "Checks whose status may be"
            " wrong, because a problem on the leader keeps it from running them"),
        "registry_opinions_total": (COUNTER, "Second opinions of other replicas on a"
            " failed check: given, agreed, disagreed", "result"),
        "registry_partly_reachable": (GAUGE, "Checks that fail at the leader,"
            " but pass at most other replicas"),
    },
    "Picks and breakers": {
        "registry_route_picks_total": (COUNTER, "Instances picked by `GET /route`;"
            " services beyond the first 1,000 are counted together", "service policy"),
        "registry_route_no_instance_total": (COUNTER, "Picks without an available"
            " instance, by reason", "reason"),
        "registry_route_panic_picks_total": (COUNTER, "Picks of a cut-off instance,"
            " because no other was left"),
        "registry_inflight": (GAUGE, "Picks with a lease that are not reported yet"),
        "registry_picks_expired_total": (COUNTER, "Picks with a lease that were not"
            " reported in time"),
        "registry_reported_calls_total": (COUNTER, "Calls reported to this replica, by"
            " outcome", "outcome"),
        "registry_breaker_state": (GAUGE, "Instances by the state of their breaker",
            "state"),
        "registry_breaker_transitions_total": (COUNTER, "Breaker state changes that"
            " this replica made as the leader", "from to reason"),
        "registry_breaker_watched": (GAUGE, "Instances whose reported calls this"
            " replica evaluates as the leader"),
        "registry_breaker_limit_refusals_total": (COUNTER, "Breakers kept closed,"
            " because too many instances of the service were cut off already"),
        "registry_panic": (GAUGE, "Services in panic mode: all healthy instances are"
            " cut off, so they are listed anyway"),
        "registry_outcomes_heard_total": (COUNTER, "Reported calls that counted towards"
            " a breaker"),
        "registry_outcomes_waiting": (GAUGE, "Instances with reported calls that are"
            " not in the Raft log yet"),
        "registry_outcomes_told_total": (COUNTER, "Commands that wrote reported calls"
            " to the Raft log"),
        "registry_outcomes_dropped_total": (COUNTER, "Reports lost because too many"
            " were waiting"),
        "registry_report_lag_seconds": (GAUGE, "Time that the last reported failures"
            " took to reach the Raft log"),
        "registry_propagation_seconds": (GAUGE, "Time that the last breaker change took"
            " to be applied"),
    },
    "Logs in SAP HANA": {
        "hana_up": (GAUGE, "1 if SAP HANA accepted the last log lines that were sent"),
        "hana_login_refused": (GAUGE, "1 while SAP HANA refuses this replica's login;"
            " the same password is not tried again"),
        "hana_log_spooled_total": (COUNTER, "Log lines stored on disk until they are"
            " delivered"),
        "hana_log_sent_total": (COUNTER, "Log lines delivered"),
        "hana_log_retries_total": (COUNTER, "Failed attempts to send log lines to SAP"
            " HANA"),
        "hana_log_dropped_queue_full_total": (COUNTER, "Log lines lost because the"
            " queue in memory was full"),
        "hana_log_dropped_spool_full_total": (COUNTER, "Log lines lost because there"
            " was no room to store them; 1 for each damaged file of them"),
        "hana_log_dead_lettered_total": (COUNTER, "Log lines that SAP HANA refused"
            " permanently"),
        "hana_log_bisections_total": (COUNTER, "Batches split to find a refused line"),
        "hana_log_queue_depth": (GAUGE, "Log lines that are not stored on disk yet"),
        "hana_log_spool_bytes": (GAUGE, "Size of the log lines that are not delivered"
            " yet"),
        "hana_log_oldest_unsent_seconds": (GAUGE, "Age of the oldest log line that is"
            " not delivered yet"),
        "hana_log_last_success_timestamp": (GAUGE, "When SAP HANA last accepted log"
            " lines; 0 if never since the replica started"),
    },
    "Process": {
        "registry_build_info": (GAUGE, "Always 1; the labels give the version, the"
            " newest supported command schema and the Python"
            " version", "version schema python"),
        "registry_degraded": (GAUGE, "1 for each problem that `GET /health` lists under"
            " `degraded`", "code"),
        "registry_task_failures_total": (COUNTER, "Failures of background tasks; a"
            " failed task restarts after a second", "task"),
        "registry_log_lines_lost_total": (COUNTER, "Log lines lost because they could"
            " not be written to stdout"),
        "registry_tasks": (GAUGE, "Tasks of the event loop: connections, requests and"
            " background work"),
        "process_start_time_seconds": (GAUGE, "Start time of the process since unix"
            " epoch in seconds."),
        "process_cpu_seconds_total": (COUNTER, "Total user and system CPU time spent in"
            " seconds."),
        "process_resident_memory_bytes": (GAUGE, "Resident memory size in bytes."),
        "process_virtual_memory_bytes": (GAUGE, "Virtual memory size in bytes."),
        "process_open_fds": (GAUGE, "Number of open file descriptors."),
        "process_max_fds": (GAUGE, "Maximum number of open file descriptors."),
    },
}  # fmt: skip

# The page begins with these: a question, and the metric that answers it.
FIRST_QUESTIONS = {
    "Is there a leader?": "registry_raft_is_leader",
    "Does a replica have a problem?": "registry_degraded",
    "Which services are down?": "registry_service_down",
    "What is wrong with a service?": "registry_service_problem",
    "How many instances are healthy?": "registry_services_healthy",
    "How many requests come, and how many fail?": "registry_requests_total",
    "How long do writes take?": "registry_proposal_duration_seconds",
    "Is a replica overloaded?": "registry_requests_shed_total",
    "Is the disk filling up?": "registry_raft_disk_free_bytes",
    "When was the last backup?": "registry_snapshot_saved_timestamp_seconds",
}

METRICS: dict[str, Row] = {
    name: row for rows in GROUPS.values() for name, row in rows.items()
}


def _codes(kind: type[RegistryError]) -> tuple[str, ...]:
    below = (code for each in kind.__subclasses__() for code in _codes(each))
    return tuple(dict.fromkeys((kind.code, *below)))


# Counters with one label whose values are known. They begin at 0, since Prometheus sees
# an increase only between two samples: it would miss the first event.
KNOWN_VALUES: dict[str, tuple[str, ...]] = {
    "registry_requests_shed_total": (
        "handshake", "batch", "registration", "lock", "costly",
    ),
    "registry_refusals_total": _codes(RegistryError),
    "registry_proposals_total": (
        "committed", "refused", "withdrawn", OutcomeUnknown.code,
        *_codes(NotReplicated),
    ),
    "registry_evictions_total": ("lease_expired", "deregister_after"),
    "registry_task_failures_total": (
        "activity", "health monitor", "lease expiry", "opinions", "outlier detection",
        "sessions", "locks",
    ),
}  # fmt: skip


def row_of(name: str) -> Row:
    """Return a metric's row, or a placeholder, so that the scrape does not fail."""
    kind = COUNTER if name.endswith("_total") else GAUGE
    return METRICS.get(name) or (kind, "Not described")


def labels_of(name: str) -> tuple[str, ...]:
    """Return the names of a metric's labels."""
    row = row_of(name)
    return tuple(row[2].split()) if len(row) > 2 else ()


def reference() -> str:
    """Return docs/reference/metrics.md."""
    return "\n".join(_reference())


def _link(group: str) -> str:
    anchor = group.lower().replace(",", "").replace(" ", "-")
    return f"[{group.partition(',')[0]}](#{anchor})"


def _reference() -> Iterator[str]:
    yield "# Metrics\n"
    yield "<!-- `make metrics` writes this page. -->\n"
    yield "Each replica serves its own metrics at `GET /metrics`, so scrape them all."
    yield "[Monitoring](../operations/monitoring.md) sets up Prometheus and the alerts."
    yield "The [metrics of services](../operations/monitoring.md#the-metrics-of-each-service) are the"
    yield "same at each replica. Begin with these metrics:\n"
    yield "| question | metric | meaning |\n| --- | --- | --- |"
    for question, name in FIRST_QUESTIONS.items():
        yield f"| {question} | `{name}` | {METRICS[name][1]} |"
    yield "\nAll metrics, by subject:"
    yield ",\n".join(map(_link, GROUPS)) + ".\n"
    for group, rows in GROUPS.items():
        yield f"## {group}\n"
        yield "| metric | kind | labels | meaning |\n| --- | --- | --- | --- |"
        for name, row in rows.items():
            labels = ", ".join(f"`{label}`" for label in labels_of(name))
            yield f"| `{name}` | {row[0]} | {labels} | {row[1]} |"
        yield ""
