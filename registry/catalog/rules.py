"""The rules that depend on the agreed schema, each under its name. Pure.

Replicas of two versions apply one log, and old logs are replayed. So a new rule begins
at the entry that agrees on its schema, and the former rule stays for earlier entries.
Code asks for a rule by its name, and never compares the agreed schema with a number.
"""

from functools import lru_cache
from typing import Final


class SchemaRules:
    """Which rules hold once ``schema`` is agreed."""

    def __init__(self, schema: int) -> None:
        self.schema: Final = schema

        # All spellings of an address are one instance, under its canonical text.
        self.addresses_by_value: Final = schema >= 6
        # Snapshots are in a form that the command line of 0.1.0 refuses. That version
        # does not confirm backups.
        self.snapshots_outgrow_first_release: Final = schema >= 6
        # A lenient check is no longer stored as an ordinary check.
        self.no_strict_stand_in: Final = schema >= 6
        # A lenient check is stored as a lenient check.
        self.lenient_checks: Final = schema >= 8

        # A registration can be an instance of its own, also at a shared address.
        self.separate_instances: Final = schema >= 9
        # Machines have records, and a registration can name its machine.
        self.machines: Final = schema >= 9
        # Two live services can both stay at an exclusive address: a heartbeat revives a
        # replaced registration, and a registration can choose to share.
        self.address_sharing: Final = schema >= 9
        # Our own API takes `checks`, and reports of them with a heartbeat.
        self.native_named_checks: Final = schema >= 9
        # The response bodies of failing checks are kept.
        self.check_bodies: Final = schema >= 9
        # A Register can demand an unused id, which does not even have a tombstone.
        self.unused_ids: Final = schema >= 9
        # A former leader's verdict is stale if it contradicts newer results.
        self.refuses_late_verdicts: Final = schema >= 9
        # An instance that fails its check keeps that cause when its lease ends.
        self.failure_outlasts_expiry: Final = schema >= 9
        # After a drain or a maintenance, `since` is the time of the return.
        self.since_follows_return: Final = schema >= 9
        # Consul's reads merge all spellings of a name, and their index also follows
        # machines and the removal of a spelling.
        self.consul_merged_reads: Final = schema >= 9
        # A Spring instance is stored under Eureka's id, and not under that of 0.2.0.
        self.eureka_original_ids: Final = schema >= 9

        # Outages, callers and their traffic are recorded.
        self.outages: Final = schema >= 11
        # The end of a registration can say that its program has crashed.
        self.crashes: Final = schema >= 11

        # No token takes over a name or a tombstone of another token's service.
        self.guarded_names: Final = schema >= 12
        # The copies of a sync have a lease only within the permissions of its token.
        self.sync_rights: Final = schema >= 12
        # A sync can reserve names for parts of its source, and be stale in part.
        self.sync_parts: Final = schema >= 12
        # A copy waits while its instance has registered itself, and then returns.
        self.waiting_copies: Final = schema >= 12
        # The record of a sync tells whether it has expired without an undrained copy.
        self.empty_syncs: Final = schema >= 12
        # A reported failure counts even if its note reads "no report yet".
        self.any_note_fails: Final = schema >= 12
        # A snapshot has the agreed schema, and its header counts every section.
        self.counted_snapshots: Final = schema >= 12
        # Losses, relapses and expectations are recorded. Neither the end of a drained
        # instance nor a single empty lookup begins an outage.
        self.service_states: Final = schema >= 12
        # The leader unlists a silent sync's copies whose ports no longer answer. An
        # older leader would never list them again.
        self.port_probes: Final = schema >= 12
        # The last policies are kept, with their authors and releases.
        self.policy_history: Final = schema >= 12
        # Replicas write the calls of each version and instance.
        self.version_traffic: Final = schema >= 12
        # Routes of xDS can name a cluster by its subsets. An older replica would not
        # know such a name.
        self.stable_cluster_names: Final = schema >= 12
        # Keys and sessions can be written, so a read of them must be current.
        self.keys: Final = schema >= 12
        # Links keep copies of other datacenters' services.
        self.links: Final = schema >= 12

        # A machine that leaves, or is removed, ends its sessions without a TTL.
        self.sessions_end_with_machine: Final = schema >= 13
        # A name claim that can block or unblock stand-ins raises their service's index.
        self.index_follows_bars: Final = schema >= 13
        # The failures of each address are counted, and not only a service's last 16.
        self.failures_by_address: Final = schema >= 13
        # A lead ends when its registration moves to another address.
        self.lead_stays_at_address: Final = schema >= 13
        # A link's failover also begins when all healthy instances are ejected.
        self.panic_fails_over: Final = schema >= 13
        # The addresses of lost or drained instances are kept, and failovers avoid them.
        self.vacated_addresses: Final = schema >= 13
        # Every replica tells links which instances are held back.
        self.exports_held_back: Final = schema >= 13
        # Empty lookups count during a failover. For a service that has never run here,
        # they also count after its failover.
        self.misses_in_failover: Final = schema >= 13
        # A release has ``old_instances``. An older replica would drop that field.
        self.release_counts_instances: Final = schema >= 13
        # A round's counts may have only given-up or rejected calls, and so no
        # ``versions``. An older replica would fail on that.
        self.rounds_without_calls: Final = schema >= 13
        # A rollback can take its version off the lists.
        self.unlisting: Final = schema >= 13
        # The cluster can store tokens, and their last use.
        self.tokens: Final = schema >= 13
        # The change of an expectation can name the number that it replaces.
        self.guarded_expectations: Final = schema >= 13

        # Given-up calls count in the traffic and the state of a service.
        self.given_up_calls: Final = schema >= 14
        # A policy can have the ``newer_fields``. An older replica would drop them.
        self.newer_policy_fields: Final = schema >= 14
        # Every replica tells links the scheme and protocol that checks imply.
        self.exports_schemes: Final = schema >= 14
        # The default route that `registry apply` has last accepted is recorded.
        self.applied_routes: Final = schema >= 14
        # A command that ``uses_reserve``, and a revival, may exceed a limit on counts.
        self.reserves: Final = schema >= 14


rules_of = lru_cache(maxsize=64)(SchemaRules)
