"""Every metric: its name, kind, help text and labels. A literal table.

A scrape and docs/reference/metrics.md (`make metrics`) both use it. No label holds the
id or the address of a service, because the number of series must not grow with the
catalog.
"""

from collections.abc import Iterator

from registry.errors import NotReplicated, OutcomeUnknown, RegistryError

COUNTER = "counter"
GAUGE = "gauge"
HISTOGRAM = "histogram"

# A metric's kind, its help text, and optionally its label names. The label names are
# separated by spaces.
Row = tuple[str, str] | tuple[str, str, str]

# The group of metrics that `services_text` writes. Each of its metrics has a label.
SERVICES = "Services"

# Group -> metric -> row.
GROUPS: dict[str, dict[str, Row]] = {
    "Catalog": {
        "registry_services_total": (GAUGE, "Registered instances"),
        "registry_services_healthy": (GAUGE, "Healthy instances"),
        "registry_service_names": (GAUGE, "Services with a registration"),
        "registry_registrations": (GAUGE, "Registrations; several may form one"
            " instance"),
        "registry_registrations_bytes": (GAUGE, "Size of all registrations, including"
            " copies from other datacenters"),
        "registry_registrations_gone": (GAUGE, "Expired registrations that a heartbeat"
            " would revive"),
        "registry_registrations_barred": (GAUGE, "Blocked registrations: another"
            " service had their name first, so lookups omit them"),
        "registry_names_reserved": (GAUGE, "Names and tags that are no longer used, but"
            " stay reserved for their former service for a day"),
        "registry_remote_instances": (GAUGE, "Instances copied from other"
            " datacenters; metrics of local instances exclude them"),
        "registry_remote_instances_healthy": (GAUGE, "Healthy instances copied from"
            " other datacenters"),
        "registry_addresses_drained": (GAUGE, "Drained addresses"),
        "registry_shared_addresses": (GAUGE, "Addresses with more than one service"),
        "registry_catalog_index": (GAUGE, "Raft index of the catalog's last change"),
    },
    SERVICES: {
        "registry_services_in_state": (GAUGE, "Services by state: down, degraded,"
            " healthy, idle or dismissed", "state"),
        "registry_services_left_out": (GAUGE, "Services that the per-service metrics"
            " omit, because of a limit or `auth.open_metrics`", "state"),
        "registry_services_down": (GAUGE, "Down services, by reason: `ended` (last"
            " instance lost), `failing` (unhealthy, or calls fail) or `missed` (callers"
            " find no instance)", "reason"),
        "registry_services_failed_over": (GAUGE, "Degraded services that fail over to"
            " the datacenter `to`", "to"),
        "registry_link_services_needed": (GAUGE, "Services that run only in the linked"
            " datacenter, and had local callers in the last hour", "sync"),
        "registry_services_unserved": (GAUGE, "Services whose calls fail, plus unknown"
            " services that callers ask for. Omits those that expect 0 instances"),
        "registry_instances_failed": (GAUGE, "Lost or unhealthy instances. Omits"
            " services that you have dismissed, or that expect 0 instances"),
        "registry_service_down": (GAUGE, "1 for each service that is down; at most 200"
            " series", "service_name"),
        "registry_service_down_together": (GAUGE, "Size of the largest group of"
            " services that went down within one minute, if at least 5. Each member has"
            " a series", "service_name"),
        "registry_service_was_down": (GAUGE, "1 for three minutes after a service"
            " recovers", "service_name"),
        "registry_service_failed_over": (GAUGE, "1 while a degraded service fails over"
            " to the datacenter `to`", "service_name to"),
        "registry_service_state": (GAUGE, "1 for the current state of a service",
            "service_name state"),
        "registry_service_problem": (GAUGE, "1 for each problem of a service",
            "service_name state problem"),
        "registry_service_instances": (GAUGE, "Instances that are listed, unhealthy,"
            " cut_off, starting, drained or lost", "service_name kind"),
        "registry_service_expected_instances": (GAUGE, "Expected number of listed"
            " instances, if one is declared", "service_name"),
        "registry_service_calls_per_second": (GAUGE, "Reported calls to a service, over"
            " the last minute", "service_name"),
        "registry_service_error_ratio": (GAUGE, "Share of a service's calls that"
            " failed, from 0 to 1", "service_name"),
        "registry_service_given_up_ratio": (GAUGE, "Share of a service's calls that the"
            " caller abandoned, from 0 to 1; these are not errors", "service_name"),
        "registry_service_latency_seconds": (GAUGE, "Latency of a service at"
            " percentiles 50, 95 and 99, accurate to 10%", "service_name percentile"),
        "registry_service_commonest_error": (GAUGE, "1 for a service's most common"
            " error: a status code, refused, timeout, reset, hung or no_instance",
            "service_name result"),
        "registry_service_slow": (GAUGE, "1 while most calls of a service take far"
            " longer than usual", "service_name"),
        "registry_service_usual_latency_seconds": (GAUGE, "The usual p95 latency of a"
            " service that is currently slow", "service_name"),
        "registry_service_likely_cause": (GAUGE, "1 if the service `cause` is probably"
            " why this service fails or is slow", "service_name cause"),
        "registry_service_contact": (GAUGE, "1 if a service names an owner or a"
            " runbook; `runbook_url` is set if the runbook is a URL",
            "service_name owner runbook runbook_url"),
        "registry_version_listed_instances": (GAUGE, "Listed instances of a version",
            "service_name version"),
        "registry_version_share_ratio": (GAUGE, "A version's actual share of its"
            " service's calls, from 0 to 1", "service_name version"),
        "registry_version_calls_per_second": (GAUGE, "Reported calls to a version, over"
            " the last minute", "service_name version"),
        "registry_version_error_ratio": (GAUGE, "Share of a version's calls that"
            " failed, from 0 to 1", "service_name version"),
        "registry_version_given_up_ratio": (GAUGE, "Share of a version's calls that the"
            " caller abandoned, from 0 to 1", "service_name version"),
        "registry_version_latency_seconds": (GAUGE, "Latency of a version at"
            " percentiles 50, 95 and 99, accurate to 10%",
            "service_name version percentile"),
        "registry_version_verdict": (GAUGE, "1 for the verdict on a version: good,"
            " worse, too_few_calls, failing, alone, baseline or unstable",
            "service_name version verdict"),
        "registry_versions_left_out": (GAUGE, "Versions without their own series,"
            " because of a limit"),
    },
    "Callers": {
        "registry_dependencies": (GAUGE, "Known pairs of a caller and a service"),
        "registry_lookups_dropped_total": (COUNTER, "Lookups whose caller was not"
            " recorded, because of a limit"),
        "registry_version_calls_dropped_total": (COUNTER, "Reported calls that the"
            " per-version traffic metrics may have missed, because of a limit or a Raft"
            " election"),
        "registry_instance_calls_dropped_total": (COUNTER, "Reported calls that may be"
            " missing from the traffic metrics of instances"),
    },
    "Syncs": {
        "registry_syncs": (GAUGE, "Number of syncs in each state", "state"),
        "registry_sync_age_seconds": (GAUGE, "How outdated a sync's copies may be;"
            " normally at most 5 s. Omits `--once` runs. Also omits stopped syncs of"
            " containers or files, if their copies are unused", "sync"),
        "registry_sync_copies": (GAUGE, "Copies that a sync maintains; a link to the"
            " datacenter `west` is named `@west`", "sync"),
        "registry_sync_problems": (GAUGE, "Problems that a sync reports, such as an"
            " invalid file", "sync"),
    },
    "Shared limits": {
        "registry_limit_used": (GAUGE, "Current use of a shared limit, as a count or in"
            " bytes. It can exceed the maximum", "limit"),
        "registry_limit_maximum": (GAUGE, "Size of a shared limit, without its reserve",
            "limit"),
        "registry_limit_filler_ratio": (GAUGE, "Share of a limit's use that comes from"
            " a suspected leak, once the limit is 80% full. `filler` is the leaking"
            " name or prefix; it may be shortened or hidden", "limit kind filler"),
    },
    "Keys and sessions": {
        "registry_keys": (GAUGE, "Keys in the store"),
        "registry_keys_limit": (GAUGE, "Maximum number of keys"),
        "registry_keys_bytes": (GAUGE, "Size of all keys and values"),
        "registry_keys_limit_bytes": (GAUGE, "Maximum size of all keys and values"),
        "registry_sessions": (GAUGE, "Sessions; an ended session counts until its"
            " `LockDelay` is over"),
        "registry_sessions_limit": (GAUGE, "Maximum number of sessions"),
        "registry_sessions_endless": (GAUGE, "Sessions that never expire, as they have"
            " no TTL or check"),
        "registry_sessions_ended_total": (COUNTER, "Sessions that this replica ended,"
            " by cause: destroyed, not_renewed or check_failed", "cause"),
    },
    "Locks and elections": {
        "registry_locks_held": (GAUGE, "Held locks, including elections"),
        "registry_locks_delayed": (GAUGE, "Locks that nobody can take until the former"
            " holder's TTL has passed"),
        "registry_locks_limit": (GAUGE, "Maximum number of held or delayed locks; it"
            " never blocks an election"),
        "registry_locks_all_delayed": (GAUGE, "1 during the first 60 s after a restore,"
            " when no lock is granted"),
        "registry_locks_granted_total": (COUNTER, "Locks granted under this leader"),
        "registry_locks_ended_total": (COUNTER, "Locks ended under this leader:"
            " released, not_renewed, not_listed or broken", "cause"),
    },
    "Requests": {
        "registry_requests_total": (COUNTER, "API requests", "method route status"),
        "registry_request_duration_seconds": (HISTOGRAM, "Time to answer a request."
            " Excludes streams, blocking queries, and the time that a heartbeat waits"
            " to be batched", "method route"),
        "registry_fast_answers_total": (COUNTER, "Requests answered on the fast path,"
            " which skips the web framework"),
        "registry_fast_duration_seconds": (HISTOGRAM, "Time to answer requests that"
            " skip the web framework. Only some cached responses are"
            " timed", "method route"),
        "registry_refusals_total": (COUNTER, "Writes answered with an error", "code"),
        "registry_connections_refused_total": (COUNTER, "Connections refused because"
            " too many were open"),
        "registry_connections_cut_off_total": (COUNTER, "Connections closed because the"
            " client stopped sending or reading, or to make room for another user"),
        "registry_connections_recycled_total": (COUNTER, "Connections and xDS streams"
            " closed to spread clients over the replicas. The cause is `age` or"
            " `load`", "cause"),
        "registry_requests_waiting": (GAUGE, "Requests queued because of overload"),
        "registry_handshakes_waiting": (GAUGE, "TLS connections that wait for their"
            " handshake to begin"),
        "registry_overloaded_seconds_total": (COUNTER, "Time during which this replica"
            " delayed heartbeats by over 0.5 s, or refused connections"),
        "registry_cpu_throttled_ratio": (GAUGE, "Share of the last 30 s in which the"
            " replica reached its CPU limit; 0 without a limit"),
        "registry_requests_shed_total": (COUNTER, "Requests refused with 503 because"
            " they were queued too long", "kind"),
    },
    "Watching": {
        "registry_watchers": (GAUGE, "Open streams and blocking queries"),
        "registry_watch_streams": (GAUGE, "Open event streams"),
        "registry_watch_events_total": (COUNTER, "Events sent on streams"),
        "registry_watch_resets_total": (COUNTER, "Streams that had to resend the whole"
            " state"),
        "registry_watch_cut_off_total": (COUNTER, "Streams closed because the client"
            " did not read"),
    },
    "Other protocols": {
        "registry_consul_queries": (GAUGE, "Cached responses of the Consul API"),
        "registry_consul_query_bytes": (GAUGE, "Memory for Consul query responses"),
        "registry_host_names": (GAUGE, "Host names that this replica resolves for DNS"
            " and xDS"),
        "registry_host_names_unresolved": (GAUGE, "Host names that do not resolve"),
        "registry_xds_rejections_total": (COUNTER, "Configurations that xDS clients"
            " rejected", "type"),
    },
    "DNS, where it is served": {
        "registry_dns_questions_total": (COUNTER, "DNS queries answered", "rcode"),
        "registry_dns_truncated_total": (COUNTER, "Truncated DNS responses"),
        "registry_dns_malformed_total": (COUNTER,
            "Packets that were dropped, or got FORMERR"),
        "registry_dns_connections": (GAUGE, "Open TCP connections for DNS"),
        "registry_dns_connections_cut_off_total": (COUNTER, "TCP connections closed for"
            " being idle, or to admit new connections"),
        "registry_dns_cache_bytes": (GAUGE, "Memory for the DNS caches"),
    },
    "xDS over gRPC, where it is served": {
        "registry_xds_streams": (GAUGE, "Open xDS streams"),
        "registry_xds_responses_total": (COUNTER, "Responses sent on xDS streams",
            "type"),
        "registry_xds_streams_cut_off_total": (COUNTER, "xDS streams closed because the"
            " client was silent"),
        "registry_xds_log_streams": (GAUGE, "Open streams of Envoy's access logs"),
        "registry_xds_log_entries_total": (COUNTER, "Access log entries received from"
            " Envoy", "result"),
    },
    "Certificates": {
        "registry_certificate_ends_timestamp_seconds": (GAUGE, "When the `http` or"
            " `raft` certificate expires", "purpose"),
        "registry_certificate_ends_soon": (GAUGE, "1 if the certificate should be"
            " renewed now", "purpose"),
    },
    "Tokens": {
        "registry_tokens": (GAUGE, "Tokens stored in the cluster; excludes the tokens"
            " file"),
        "registry_tokens_expiring": (GAUGE, "Tokens in use that expire soon, or expired"
            " recently: within a third of their lifetime, but at most 14 days"),
        "registry_token_refusals_total": (COUNTER, "Requests and xDS streams refused"
            " because their token was removed or has expired", "reason"),
    },
    "Login by ServiceAccount": {
        "registry_issuer_keys": (GAUGE, "Usable signing keys of a token issuer; at 0,"
            " its accounts cannot log in", "issuer"),
    },
    "Raft": {
        "registry_raft_term": (GAUGE, "Current Raft term"),
        "registry_raft_is_leader": (GAUGE, "1 on the leader"),
        "registry_raft_caught_up": (GAUGE, "1 if this replica has caught up enough to"
            " answer reads"),
        "registry_cluster_new": (GAUGE, "1 for 30 minutes after this process founded an"
            " empty cluster"),
        "registry_raft_contact_age_seconds": (GAUGE, "Time since the last contact with"
            " the leader"),
        "registry_raft_lag_seconds": (GAUGE, "How far this replica may be behind the"
            " leader; lags up to 2 s show as 0"),
        "registry_raft_applied_index": (GAUGE, "Last applied index"),
        "registry_raft_commit_index": (GAUGE, "Last committed index"),
        "registry_raft_last_index": (GAUGE, "Last index in the log"),
        "registry_raft_peer_up": (GAUGE, "1 if this replica reaches the peer", "peer"),
        "registry_tokens_differ": (GAUGE, "1 if the peer's tokens or permissions differ"
            " from this replica's", "peer"),
        "registry_raft_peer_lag": (GAUGE, "Entries that the peer has not applied yet",
            "peer"),
        "registry_raft_elections_won_total": (COUNTER, "Elections won by this replica"),
        "registry_raft_pre_vote_rounds_total": (COUNTER, "Pre-vote rounds started by"
            " this replica"),
    },
    "Writes": {
        "registry_proposals_total": (COUNTER, "Writes proposed by this replica; the"
            " result `refused` is normal, as after a failed `cas` or `acquire`",
            "result"),
        "registry_proposal_duration_seconds": (HISTOGRAM, "Time from proposing a write"
            " to its outcome"),
        "registry_raft_batches_total": (COUNTER, "Batches of commands proposed"),
        "registry_raft_commands_total": (COUNTER, "Commands proposed"),
        "registry_raft_attempts_total": (COUNTER, "Attempts to propose a batch,"
            " including retries"),
        "registry_raft_expired_total": (COUNTER, "Commands that timed out without an"
            " outcome"),
        "registry_raft_waiting_commands": (GAUGE, "Commands that wait for the next log"
            " entry"),
        "registry_raft_duplicates_total": (COUNTER, "Duplicate batches skipped in the"
            " log"),
        "registry_raft_internal_refusals_total": (COUNTER, "Commands that failed on all"
            " replicas because of a bug"),
    },
    "Read replicas": {
        "registry_is_read_replica": (GAUGE, "1 on a read replica, 0 on a member"),
        "registry_read_replicas": (GAUGE, "Read replicas connected to this member"),
        "registry_read_replicas_fed": (GAUGE, "Read replicas that get their changes"
            " from this member"),
        "registry_read_replica_lag": (GAUGE, "Entries that a connected read replica has"
            " not applied yet", "read_replica"),
    },
    "Only on a read replica": {
        "registry_read_replica_has_feeder": (GAUGE, "1 while a member feeds this read"
            " replica"),
        "registry_read_replica_feeder": (GAUGE, "1 for the member that feeds this read"
            " replica", "feeder"),
        "registry_raft_feeder_changes_total": (COUNTER, "Times that this read replica"
            " changed its feeder"),
    },
    "Between replicas": {
        "registry_raft_divergence_checks_total": (COUNTER, "Comparisons of this"
            " replica's state with the leader's"),
        "registry_raft_stale_messages_total": (COUNTER, "Raft messages dropped as late"
            " or from another cluster"),
        "registry_raft_peers_refused_total": (COUNTER, "Peers that were refused when"
            " they connected"),
        "registry_raft_rollbacks_found_total": (COUNTER, "Times that this replica"
            " found its disk reverted to an older state"),
        "registry_raft_links_up": (GAUGE, "Open connections to peers"),
        "registry_raft_links_rejected_total": (COUNTER, "Connections rejected at the"
            " Raft port"),
        "registry_raft_link_messages_sent_total": (COUNTER, "Messages sent to peers"),
        "registry_raft_link_bytes_sent_total": (COUNTER, "Bytes sent to peers"),
        "registry_raft_link_bytes_received_total": (COUNTER, "Bytes received from"
            " peers"),
    },
    "Disk": {
        "registry_raft_sync_duration_seconds": (HISTOGRAM, "Duration of an fsync of the"
            " Raft log"),
        "registry_raft_syncs_total": (COUNTER, "Fsyncs of the Raft log"),
        "registry_raft_slow_syncs_total": (COUNTER, "Fsyncs that took over 0.3 s"),
        "registry_raft_last_sync_seconds": (GAUGE, "Duration of the last fsync, or of"
            " the current fsync if that is longer"),
        "registry_raft_disk_free_bytes": (GAUGE, "Free space for the data folder;"
            " writes stop below 64 MiB"),
        "registry_raft_disk_free_inodes": (GAUGE, "Free inodes for the data folder;"
            " writes stop below 100"),
        "registry_raft_snapshot_index": (GAUGE, "Last index in the newest snapshot"),
        "registry_raft_snapshot_bytes": (GAUGE, "Size of the newest snapshot"),
        "registry_raft_snapshots_made_total": (COUNTER, "Snapshots written"),
        "registry_raft_snapshots_installed_total": (COUNTER, "Snapshots installed from"
            " peers"),
        "registry_raft_snapshots_sent_total": (COUNTER, "Snapshots sent to peers"),
        "registry_raft_snapshots_rejected_total": (COUNTER, "Damaged snapshots"
            " received"),
        "registry_snapshot_saved_timestamp_seconds": (GAUGE, "When a backup was last"
            " taken from this replica or a read replica; 0 if none since this replica"
            " started"),
        "registry_snapshot_unconfirmed_timestamp_seconds": (GAUGE, "When a client such"
            " as curl last downloaded a backup without confirming that it was saved; 0"
            " if never since this replica started"),
    },
    "Leases and health checks": {
        "registry_leases": (GAUGE, "Leases that the leader tracks"),
        "registry_evictions_total": (COUNTER, "Registrations that the leader removed",
            "cause"),
        "registry_evictions_held": (GAUGE, "1 while the leader postpones evictions: so"
            " many instances went silent at once that it suspects the network"),
        "registry_leases_silent": (GAUGE, "Silent instances that stay listed because"
            " evictions are on hold. Omits drained instances, and services that expect"
            " 0 instances"),
        "registry_expiry_postponed_seconds_total": (COUNTER, "Extra time that leases,"
            " sessions and locks got because the registry was overloaded"),
        "registry_eviction_holds_total": (COUNTER, "Times that evictions were put on"
            " hold"),
        "registry_revivals_total": (COUNTER, "Expired registrations revived by a"
            " heartbeat"),
        "registry_health_checks_total": (COUNTER, "Health checks performed"),
        "registry_health_check_failures_total": (COUNTER, "Failed health checks"),
        "registry_health_check_duration_seconds": (HISTOGRAM, "Duration of health"
            " checks", "kind"),
        "registry_health_checks_scheduled": (GAUGE, "Checks that this leader runs"),
        "registry_health_checks_delegated": (GAUGE, "Checks that the leader leaves to"
            " worker processes while they keep passing"),
        "registry_health_checks_under_way": (GAUGE, "Health checks in progress"),
        "registry_health_check_lag_seconds": (GAUGE, "How long the most overdue health"
            " check has waited"),
        "registry_health_checks_inconclusive": (GAUGE, "Checks that cannot run because"
            " of a problem on the leader"),
        "registry_health_workers": (GAUGE, "Worker processes that run health checks"),
        "registry_health_worker_failures_total": (COUNTER, "Workers that died, hung or"
            " could not start"),
        "registry_health_worker_cpu_seconds_total": (COUNTER, "CPU time of workers"),
        "registry_health_worker_memory_bytes": (GAUGE, "Memory of all workers"),
        "registry_opinions_total": (COUNTER, "Second opinions on failed checks. The"
            " leader counts `agreed` (failed again) or `disagreed`. The replica that it"
            " asked counts `given`", "result"),
        "registry_partly_reachable": (GAUGE, "Checks that fail at the leader, but pass"
            " in at least half of the second opinions"),
    },
    "Picks and breakers": {
        "registry_route_picks_total": (COUNTER, "Picks by `GET /route`. After 1,000"
            " series, further services count as `(others)`", "service policy"),
        "registry_route_no_instance_total": (COUNTER, "Picks that found no instance",
            "reason"),
        "registry_route_panic_picks_total": (COUNTER, "Picks of an ejected instance,"
            " because no other was left"),
        "registry_inflight": (GAUGE, "Tracked picks that are not reported yet"),
        "registry_picks_expired_total": (COUNTER, "Tracked picks that were not reported"
            " in time"),
        "registry_reported_calls_total": (COUNTER, "Calls reported to this replica",
            "outcome"),
        "registry_breaker_state": (GAUGE, "Instances by the state of their breaker",
            "state"),
        "registry_breaker_transitions_total": (COUNTER, "Breaker changes made by this"
            " leader", "from to reason"),
        "registry_breaker_watched": (GAUGE, "Instances whose reported calls this leader"
            " evaluates"),
        "registry_breaker_limit_refusals_total": (COUNTER, "Ejections skipped because"
            " too many instances were already ejected"),
        "registry_panic": (GAUGE, "Services whose ejected instances are still called,"
            " because all healthy instances are ejected"),
        "registry_outcomes_heard_total": (COUNTER, "Reported calls that the circuit"
            " breakers evaluated"),
        "registry_outcomes_waiting": (GAUGE, "Instances whose reports are not yet in"
            " the Raft log"),
        "registry_outcomes_told_total": (COUNTER, "Batches of reports that this replica"
            " sent to the Raft log"),
        "registry_outcomes_dropped_total": (COUNTER, "Reports lost because too many"
            " were waiting"),
        "registry_report_lag_seconds": (GAUGE, "Time that the latest reported failures"
            " took to reach the Raft log"),
        "registry_propagation_seconds": (GAUGE, "Time from proposing the latest"
            " breaker change to applying it on the leader"),
    },
    "Logs in SAP HANA": {
        "hana_up": (GAUGE, "1 if SAP HANA accepted the last log lines"),
        "hana_login_refused": (GAUGE, "1 while SAP HANA refuses the login; the same"
            " password is not retried"),
        "hana_log_spooled_total": (COUNTER, "Log lines stored on disk for delivery"),
        "hana_log_sent_total": (COUNTER, "Log lines delivered"),
        "hana_log_retries_total": (COUNTER, "Failed attempts to deliver log lines"),
        "hana_log_dropped_queue_full_total": (COUNTER, "Log lines lost because the"
            " memory queue was full"),
        "hana_log_dropped_spool_full_total": (COUNTER, "Log lines lost for lack of disk"
            " space; a damaged file counts as one line"),
        "hana_log_dead_lettered_total": (COUNTER, "Log lines that SAP HANA refused"
            " permanently"),
        "hana_log_bisections_total": (COUNTER, "Batches split to find a refused line"),
        "hana_log_queue_depth": (GAUGE, "Log lines not yet stored on disk"),
        "hana_log_spool_bytes": (GAUGE, "Size of the undelivered log lines"),
        "hana_log_oldest_unsent_seconds": (GAUGE, "Age of the oldest undelivered log"
            " line"),
        "hana_log_last_success_timestamp": (GAUGE, "When SAP HANA last accepted log"
            " lines; 0 if never since this replica started"),
    },
    "Process": {
        "registry_build_info": (GAUGE, "Always 1; the labels give the version, the"
            " newest supported schema and Python's version", "version schema python"),
        "registry_degraded": (GAUGE, "1 for each problem under `degraded` in `GET"
            " /health`", "code"),
        "registry_task_failures_total": (COUNTER, "Failures of background tasks, which"
            " restart after a second", "task"),
        "registry_log_lines_lost_total": (COUNTER, "Log lines that could not be written"
            " to stdout"),
        "registry_tasks": (GAUGE, "Tasks in the event loop"),
        "registry_memory_limit_bytes": (GAUGE, "Memory that this replica may use"),
        "registry_memory_held_bytes": (GAUGE, "Estimated memory of the caches, and of"
            " the traffic metrics", "kind"),
        "registry_memory_evictions_total": (COUNTER, "Entries dropped for lack of"
            " memory", "kind"),
        "registry_table_evictions_total": (COUNTER, "Entries dropped from full internal"
            " tables, such as the table of recent refusals"),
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

# The document docs/reference/metrics.md begins with these questions, each with the
# metric that answers it.
FIRST_QUESTIONS = {
    "Is there a leader?": "registry_raft_is_leader",
    "Does a replica have a problem?": "registry_degraded",
    "Which services are down?": "registry_service_down",
    "What is wrong with a service?": "registry_service_problem",
    "How many instances are healthy?": "registry_services_healthy",
    "How many requests come, and how many fail?": "registry_requests_total",
    "How long do writes take?": "registry_proposal_duration_seconds",
    "Is a replica overloaded?": "registry_overloaded_seconds_total",
    "Is the disk filling up?": "registry_raft_disk_free_bytes",
    "When was the last backup?": "registry_snapshot_saved_timestamp_seconds",
}

METRICS: dict[str, Row] = {
    name: row for rows in GROUPS.values() for name, row in rows.items()
}


def _codes(kind: type[RegistryError]) -> tuple[str, ...]:
    below = (code for each in kind.__subclasses__() for code in _codes(each))
    return tuple(dict.fromkeys((kind.code, *below)))


# For counters that have one label: the known values of that label. The series for these
# values start at 0. Otherwise Prometheus would miss their first event, since it sees an
# increase only between two samples.
KNOWN_VALUES: dict[str, tuple[str, ...]] = {
    "registry_requests_shed_total": (
        "handshake", "batch", "registration", "lock", "costly",
    ),
    "registry_connections_recycled_total": ("age", "load"),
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
    """Return a metric's row. An unknown metric gets a placeholder row.

    That keeps an unknown metric from failing the scrape.
    """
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
    yield "The [metrics of services](#services) are the same at each replica."
    yield "[Monitoring](../operations/monitoring.md) sets up Prometheus and alerts."
    yield "Other pages explain [service states](service-states.md)"
    yield "(and the terms *lost* and *dismissed*), [sync states](syncs.md#states),"
    yield "[expected instances](service-states.md#expectations),"
    yield "and a limit's [reserve](limits.md#shared-limits).\n"
    yield "| question | metric |\n| --- | --- |"
    for question, name in FIRST_QUESTIONS.items():
        yield f"| {question} | `{name}` |"
    yield "\nAll metrics, by subject:"
    yield ",\n".join(map(_link, GROUPS)) + ".\n"
    for group, rows in GROUPS.items():
        yield f"## {group}\n"
        yield "| metric | kind | labels | meaning |\n| --- | --- | --- | --- |"
        for name, row in rows.items():
            labels = ", ".join(f"`{label}`" for label in labels_of(name))
            yield f"| `{name}` | {row[0]} | {labels} | {row[1]} |"
        yield ""
