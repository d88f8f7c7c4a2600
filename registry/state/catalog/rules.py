"""The table of features, each with the schema (version of the rules) that it needs.

During an upgrade, replicas of two versions apply the same log, and old logs are
replayed later. A new rule therefore takes effect only at the log entry at which the
cluster agrees on its schema. The old rule stays in the code for earlier entries.

Code asks for a feature by name, and never compares the agreed schema with a number:

    SchemaOf.keys       12, the schema that a command or a record needs
    rules_of(11).keys   False, because the feature is off in schema 11
"""

from functools import lru_cache
from typing import Any, overload


class _Gate:
    """A feature that a replica may use only once the cluster has agreed on its schema.

    It affects what the replica proposes, stores or sends in responses.
    """

    def __init__(self, schema: int, brings: str = "") -> None:
        """``brings`` describes the feature to operators who finalize an upgrade."""
        self.schema, self.brings = schema, brings

    @overload
    def __get__(self, rules: None, owner: type) -> int: ...
    @overload
    def __get__(self, rules: SchemaRules, owner: type) -> bool: ...
    def __get__(self, rules: Any, owner: type) -> int:
        return self.schema  # ``SchemaRules`` overrides this with a boolean.


class _Rule(_Gate):
    """A feature that changes how the state machines apply commands.

    The code for both on and off must stay forever, because old logs are replayed.
    """


class SchemaOf:
    """The schema that each feature needs, in the order in which operators see them."""

    own_checks = _Gate(
        2, "checks chosen by each service, exclusive addresses, status with a heartbeat"
    )
    breakers_and_policies = _Gate(
        3, "breakers that all replicas share, policies of services"
    )
    shipped_events = _Gate(
        4, "log lines about the catalog that survive the death of the leader"
    )
    limited_deregister = _Gate(
        5, "deregistering with tokens that are limited to some services"
    )

    # All spellings of an address are one instance, stored under the canonical spelling.
    addresses_by_value = _Rule(
        6, "one instance for all spellings of an address, such as fd00::a and [FD00::A]"
    )
    # The CLI of version 0.1.0 cannot read snapshots of this schema or later. So if that
    # old CLI downloads a snapshot, the registry no longer records the download as a
    # backup.
    snapshots_outgrow_first_release = _Gate(6)
    # A check is *lenient* if an instance that fails it stays healthy as long as it
    # sends heartbeats. Such checks cannot be stored before schema 8 (see
    # ``lenient_checks``). Before schema 6, a lenient check is stored as an ordinary
    # check. In schemas 6 and 7, it is left out of the registration.
    no_strict_stand_in = _Gate(6)

    named_checks = _Gate(
        7,
        "several checks for an instance, warnings, maintenance: Consul's API needs"
        " them",
    )

    # Lenient checks are stored as such: a pass keeps the instance alive, and a failure
    # does not override heartbeats.
    lenient_checks = _Gate(
        8, "checks of another port, or that cannot be made, keep an instance alive"
    )

    # A registration can be a separate instance, even if other registrations have the
    # same address.
    separate_instances = _Rule(
        9,
        "an instance for each id of Consul and Eureka, machines, `checks` in our API,"
        " bodies of failed checks, two services at an exclusive address",
    )
    # Machines have records, and a registration can name its machine.
    machines = _Rule(9)
    # Two running services can share an address, even if one registers as exclusive. An
    # exclusive registration still ends the other service's registration at that
    # address, but a heartbeat brings the ended registration back. A registration can
    # also set ``shares_address``, so that it is not ended in the first place.
    address_sharing = _Rule(9)
    # The native API accepts `checks` in a registration, and check results in a
    # heartbeat.
    native_named_checks = _Gate(9)
    # The response bodies of failing checks are kept.
    check_bodies = _Rule(9)
    # A Register command can require an id that has no registration and no tombstone.
    unused_ids = _Rule(9)
    # A late decision about an instance's health, made by a former leader, is refused if
    # it contradicts newer check results.
    refuses_late_verdicts = _Rule(9)
    # If an instance is failing its check when its lease ends, the failed check remains
    # the cause of its status.
    failure_outlasts_expiry = _Rule(9)
    # After a drain or a maintenance, an instance's `since` is the time at which it was
    # listed again.
    since_follows_return = _Rule(9)
    # A read through Consul's API returns services such as `shop` and `Shop` together,
    # since their names differ only in letter case. The index in the response, which
    # blocking queries compare, then also rises when a machine changes or one of those
    # services is removed.
    consul_merged_reads = _Gate(9)
    # A Spring instance is stored under the id that Eureka would give it. Version 0.2.0
    # used another id.
    eureka_original_ids = _Gate(9)

    syncs = _Gate(10, "`registry sync`: copies of pods, containers and files")

    # Outages, callers and their traffic are recorded.
    outages = _Rule(11, "services that are down, and who calls whom")
    # A command that ends a registration can say that the instance's program has
    # crashed.
    crashes = _Rule(11)

    # A token cannot take over a name or a tombstone of another token's service.
    guarded_names = _Rule(
        12,
        "no token takes over a name, or erases a tombstone, of another token's service",
    )
    # A sync's reports renew only the copies of services that its token may register.
    sync_rights = _Gate(
        12, "copies end with their lease when a sync's token loses their service"
    )
    # A sync can reserve service names for parts of its source, such as namespaces. It
    # can also report that it cannot read one part.
    sync_parts = _Gate(
        12,
        "a name stays with its Kubernetes namespace; a sync that cannot read one"
        " namespace is stale",
    )
    # A check failure that a service reports counts as a failure, even if its output is
    # "no report yet". The registry uses that same text for a check that still awaits
    # its first report.
    any_note_fails = _Rule(12, "a check fails whatever its note says")
    # A snapshot records the schema that the cluster has agreed on. Its header also says
    # how many items each section has, so that a reader notices if the snapshot is
    # incomplete.
    counted_snapshots = _Rule(12, "an incomplete snapshot is refused")
    # The catalog records lost instances, repeated outages, and how many instances a
    # service should have. An outage no longer begins just because a drained instance
    # ends, or because one lookup finds no instance.
    service_states = _Rule(
        12,
        "`registry expect`, lost instances, services that keep crashing, no outage by"
        " a maintenance or by one look-up",
    )
    # If a sync stops reporting, the leader probes the ports of its copies, and unlists
    # the copies that do not answer. This needs a schema, because an older leader would
    # never list those copies again.
    port_probes = _Gate(12, "copies that die with their sync leave the lists")
    releases = _Gate(
        12, "`registry canary`, the calls of each version, the history of policies"
    )
    # Keys and sessions can be written. From this schema on, a replica must be up to
    # date before it serves a read of them.
    keys = _Gate(12, "Consul's keys, sessions and transactions")
    elections = _Gate(12, "locks and elections")
    # Links keep copies of other datacenters' services.
    links = _Gate(12, "links to other datacenters")
    # A sync's copy is hidden while its instance has its own registration, and is shown
    # again when that registration ends.
    waiting_copies = _Rule(12)
    # When a sync expires, its record notes whether all its copies were already gone or
    # drained.
    empty_syncs = _Rule(12)
    # The catalog keeps each service's recent policies, with their authors and canary
    # releases.
    policy_history = _Rule(12)
    # Replicas write traffic metrics for each version and instance to the Raft log.
    version_traffic = _Gate(12)
    # An xDS route can refer to an Envoy cluster by a name that spells out that
    # cluster's subsets. An older replica would not recognize such a name.
    stable_cluster_names = _Gate(12)

    # A Consul session that has no TTL can end when its machine leaves or is removed.
    sessions_end_with_machine = _Rule(
        13, "Consul's sessions can end with their machine"
    )
    # Failures are counted for each address. Before, only a service's last 16 failures
    # were counted.
    failures_by_address = _Rule(
        13, "a service is `crashing` however many of its instances keep failing"
    )
    # The addresses of lost or drained instances are kept, and failovers avoid them.
    vacated_addresses = _Rule(
        13, "a failover also replaces cut-off instances, and avoids vacated addresses"
    )
    # Lookups that find no instance can make a service count as down even during a
    # failover. If the service has only ever run in another datacenter, such lookups can
    # also make it count as down after the failover has ended.
    misses_in_failover = _Rule(
        13, "callers that a failover does not serve make a service down"
    )
    # A service's leader loses its leadership when it registers at another address.
    lead_stays_at_address = _Rule(
        13, "a lead ends when its id registers at another address"
    )
    # Rolling back a canary can also take the canary's instances off the list.
    unlisting = _Rule(13, "`registry canary --unlist`")
    seven_replicas = _Gate(13, "seven replicas")
    # An ``Expect`` command can compare-and-set: it can name the old expectation (a
    # number of instances) that it must replace.
    guarded_expectations = _Gate(13, "`registry apply` and `dump`")
    # The cluster can store tokens, and their last use.
    tokens = _Gate(13, "tokens in the cluster, and the last use of each token")
    # Remote instances that are listed during a failover can be blocked from a name that
    # another service had first. The service's index increases whenever such a block may
    # have changed, so that watchers notice.
    index_follows_bars = _Rule(13)
    # A service also fails over to another datacenter if circuit breakers have ejected
    # all its healthy instances.
    panic_fails_over = _Rule(13)
    # Every replica tells the links of other datacenters which instances have a version
    # that is rolled back or retired (``held_back``).
    exports_held_back = _Gate(13)
    # A canary ``Release`` has the field ``old_instances``, which an older replica would
    # drop.
    release_counts_instances = _Gate(13)
    # A service's traffic counts (``ServiceCounts``) may be written to the log with an
    # empty list ``versions``. That happens if all the counted calls were given up by
    # their callers, or were rejected. An older replica would fail on an empty list.
    rounds_without_calls = _Gate(13)

    # A policy can have the fields and the strategy named below. An older replica would
    # drop them.
    newer_policy_fields = _Gate(
        14,
        "policies with `timeout_ms`, `explicit`, `breaker.compare` or the strategy"
        " `adaptive`",
    )
    # If a caller gives up on a call, that call is included in the service's traffic
    # metrics and state.
    given_up_calls = _Gate(
        14, "given-up calls count in the traffic and the state of a service"
    )
    # The catalog records the default route that `registry apply` last accepted.
    applied_routes = _Gate(
        14, "`registry apply` knows whether a file's shares of versions have changed"
    )
    trimming = _Gate(14, "records of the past end early when memory is short")
    # The cluster-wide limits, such as those on registrations and services, have an
    # extra reserve of 10%. It is for clients that use little of the limit, and for
    # expired registrations that a heartbeat revives.
    reserves = _Rule(14, "a reserve for light users at each shared limit")
    # Every replica tells the links of other datacenters which scheme and protocol an
    # instance uses, as far as its health checks show that.
    exports_schemes = _Gate(14)

    # A registration records its Kubernetes pod, and ends the registrations of other
    # pods at its address.
    pod_addresses = _Rule(15, "a dead pod's instance leaves when its address is reused")
    # Traffic counts include calls that are still waiting for a response, and are
    # recorded even if there are no other calls. Callers that share a token are counted
    # separately. A service can count as hanging even if a few of its calls succeed.
    overdue_calls = _Gate(15, "calls that hang are noticed without a timeout")
    # Callers may delay their reports of successful calls. Every replica can ask such
    # callers to report at once, and takes the age of a delayed report into account.
    deferred_reports = _Gate(15, "a busy replica lets callers report less often")
    # The times of the latest backups are recorded.
    backup_times = _Gate(15, "the doctor notices when regular backups stop")
    # The catalog records whether new instances have replaced failed ones.
    replacements = _Rule(
        15, "a service is healthy once its dead instances are replaced"
    )
    # A policy can have the field ``may_wait_ms``, which an older replica would drop.
    allowed_waits = _Gate(15, "policies with `may_wait_ms`")
    # A stored token can have the field `group`, which an older replica cannot decode.
    token_groups = _Gate(15, "tokens in the cluster for groups of people")


_FEATURES = {n: one for n, one in vars(SchemaOf).items() if isinstance(one, _Gate)}
_TOLD = [one for one in _FEATURES.values() if one.brings]
BRINGS = {
    schema: "; ".join(one.brings for one in _TOLD if one.schema == schema)
    for schema in sorted({one.schema for one in _TOLD})
}


class SchemaRules(SchemaOf):
    """Which features are on once ``schema`` is agreed."""

    def __init__(self, schema: int) -> None:
        self.schema = schema
        for name, feature in _FEATURES.items():
            setattr(self, name, schema >= feature.schema)


rules_of = lru_cache(maxsize=64)(SchemaRules)
