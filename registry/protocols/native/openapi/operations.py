"""All operations of the API, by subject: a literal table.

`test_openapi.py` fails for a path that is missing here.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from types import GenericAlias

from registry.errors import (
    AmbiguousId,
    AskAnotherMember,
    BreakerChanged,
    CanaryRefused,
    ChangeRefused,
    ClientGone,
    DiskFailed,
    ExpectationChanged,
    InvalidField,
    InvalidPolicy,
    LinkToItself,
    LockDelayed,
    LockHeld,
    LockNotHeld,
    MembersUnknown,
    MemoryFull,
    NoAvailableInstance,
    NoLeader,
    NotCaughtUp,
    NotDown,
    NotDrained,
    NotFound,
    NotListed,
    PolicyChanged,
    RemoteInstance,
    Stopping,
    SyncHeld,
    SyncNameTaken,
    TokenConflict,
    TokensNotReady,
    TooManyBytes,
    TooManyDrains,
    TooManyExpectations,
    TooManyLocks,
    TooManyPolicies,
    TooManyRegistrations,
    TooManySyncs,
    TooManyTokens,
    TooManyWatchers,
    UnknownInstance,
    UnknownMachine,
    UnknownMember,
    UnknownService,
    UnknownServiceId,
    UnknownSync,
    UnknownTokenName,
    UnknownVersion,
    UpgradePending,
)
from registry.fields import Schema, Table, described
from registry.protocols.native.endpoints import policy_conditions
from registry.protocols.native.messages import (
    export,
    heartbeat,
    locks,
    options,
    orders,
    purge,
    report_rules,
    route_options,
    syncs,
    tokens,
)
from registry.protocols.native.openapi import problems
from registry.protocols.native.openapi.problems import Problems
from registry.protocols.registrations import registration
from registry.wire.audit import AuditList
from registry.wire.cluster import (
    Access,
    Activity,
    Cluster,
    Health,
    Ready,
    Roster,
    RosterAfterAdding,
    SnapshotAccess,
    SnapshotSaved,
    Upgrade,
)
from registry.wire.explanations import (
    Changes,
    Gone,
    History,
    Living,
    Refusals,
    RefusedTokens,
    Why,
)
from registry.wire.instances import (
    HostWritten,
    Registrations,
    Routing,
    Service,
    Services,
    Targets,
    Written,
)
from registry.wire.keys import Keys, Sessions
from registry.wire.leaks import Limits, Purged, PurgePreview
from registry.wire.locks import Lock, LockList
from registry.wire.machines import (
    Failures,
    Machines,
    MachineWithInstances,
    MachineWritten,
)
from registry.wire.outages import Dismissed, Edges, OutageList, ServiceCallers
from registry.wire.policies import (
    AppliedRoute,
    OwnPolicies,
    PolicyChanges,
    PolicyPreview,
)
from registry.wire.routing import (
    Breaker,
    Breakers,
    Picked,
    Picks,
    ReportAnswer,
    TrialPermit,
)
from registry.wire.states import Expectation, Expectations, HealthList, ServiceHealth
from registry.wire.syncs import (
    Copies,
    CopyRemarks,
    Export,
    NamesReserved,
    ReservedName,
    ReservedNames,
    SyncRemoved,
    Syncs,
    SyncTerm,
)
from registry.wire.tokens import (
    TokenList,
    TokensConfirmed,
    TokensImported,
    TokenWritten,
)
from registry.wire.traffic import (
    ServiceTraffic,
    TotalHistory,
    TrafficHistory,
    TrafficList,
)

# The name of the policy's schema, which is both a body and an answer.
POLICY = "Policy"
# A type, or several possible ones. A string is a content type, or POLICY.
Content = type | GenericAlias | str | tuple[type, ...]


@dataclass(frozen=True, slots=True)
class Operation:
    """One method of one path."""

    about: str
    answer: Content
    # Errors, besides those of every path.
    refused: Problems = ()
    # Options and headers. Parameters in the path are found by their names.
    takes: Table = ()
    body: Schema | str | None = None
    is_body_needed: bool = True
    # An example of the body.
    example: Mapping[str, object] = field(default_factory=dict)
    status: int = 200
    # Answers with an error status that are not problem documents.
    others: Mapping[int, type] = field(default_factory=dict)
    # Headers that only this answer has.
    headers: tuple[str, ...] = ()


_UNKNOWN_ID: Problems = (UnknownServiceId, AmbiguousId, RemoteInstance, *problems.WRITE)
_TOKENS: Problems = (*problems.WRITE, *problems.BODY, TokensNotReady)
_TOKEN: Problems = (*_TOKENS, UnknownTokenName, TokenConflict, TooManyTokens)
_DRAIN: Problems = (*_UNKNOWN_ID, *problems.BODY, TooManyDrains)
_SET_POLICY: Problems = (*problems.WRITE, InvalidField, PolicyChanged)
_CANARY: Problems = (
    *_SET_POLICY,
    *problems.BODY,
    UnknownService,
    UnknownVersion,
    CanaryRefused,
    TooManyPolicies,
    MemoryFull,
)
_OF_HOLDER: Problems = (*problems.WRITE, InvalidField, LockNotHeld)
_PICK: Problems = (*problems.READ, UnknownService, NoAvailableInstance)
_MEMBERS: Problems = (*problems.WRITE, InvalidField, ChangeRefused, AskAnotherMember)
_READ = options.CONSISTENCY
_OF_ALL = (options.DATACENTERS, options.PERMITTED)
_LINK_AGE = ("X-Registry-Link-Age-Ms",)
_LINK = ("X-Registry-Datacenter", *_LINK_AGE)
_NEVER_STALE = (options.CONSISTENT, options.MIN_INDEX)

OPERATIONS: dict[str, dict[str, Operation]] = {
    "Registering": {
        "POST /register": Operation(
            "Register an instance, or renew it",
            Written,
            problems.REGISTER,
            body=registration.SCHEMA,
            example={"name": "my-service", "host": "10.0.0.9", "port": 8500},
        ),
        "POST /heartbeat/{service_id}": Operation(
            "Renew the lease. After `unknown_service_id`, register again",
            Written,
            (*_UNKNOWN_ID, *problems.BODY),
            body=heartbeat.SCHEMA,
            is_body_needed=False,
            example={"status": "healthy"},
        ),
        "DELETE /deregister/{service_id}": Operation(
            "Remove a registration",
            Written,
            (*_UNKNOWN_ID, InvalidField),
            (options.CRASHED,),
        ),
    },
    "Finding": {
        "GET /services": Operation(
            "All services by name. With `index`, it waits for a change",
            Services,
            problems.WATCH,
            (*_OF_ALL, *options.PAGE, *_READ, *options.BLOCKING),
            headers=_LINK_AGE,
        ),
        "GET /services/{service_name}": Operation(
            "The healthy instances of a service. With `index`, it waits for a change",
            Service,
            problems.WATCH,
            (
                *options.FILTERS,
                *_READ,
                *options.BLOCKING,
                options.UNCHANGED,
                options.POLICIES,
            ),
            headers=_LINK,
        ),
        "GET /events": Operation(
            "A stream of changes as server-sent events. It resumes after the last id",
            "text/event-stream",
            problems.WATCH,
            (
                options.WATCHED,
                *_OF_ALL,
                options.USES,
                options.MEMBERS,
                options.POLICIES,
                *options.RESUMED,
                *_NEVER_STALE,
            ),
        ),
        "GET /sd/prometheus": Operation(
            "All instances as targets for Prometheus, of every status by default",
            list[Targets],
            problems.READ,
            (options.WATCHED, *_OF_ALL, *options.FILTERS, *_NEVER_STALE),
            headers=_LINK_AGE,
        ),
    },
    "Picking": {
        "GET /route/{service_name}": Operation(
            "Pick an instance for a call",
            Picked,
            _PICK,
            (*route_options.OPTIONS, *_READ),
            headers=_LINK,
        ),
        "POST /route": Operation(
            "Several picks. Each succeeds or fails by itself",
            Picks,
            (*problems.READ, *problems.BODY),
            _READ,
            route_options.SCHEMA,
            example={"picks": [{"service": "my-service"}]},
            headers=_LINK_AGE,
        ),
        "POST /route/{service_name}/trial": Operation(
            "Get the permit for a trial call to a half-open instance",
            TrialPermit,
            problems.READ,
            (route_options.ON_TRIAL,),
        ),
        "POST /report": Operation(
            "Report the outcome of calls: one report, a list, or one per line (NDJSON)",
            ReportAnswer,
            (*problems.BODY, NotCaughtUp),
            body=report_rules.SCHEMA,
            example={
                "service": "my-service",
                "instance": "10.0.0.9:8500",
                "outcome": "success",
            },
            status=202,
        ),
        "GET /policies": Operation(
            "The services that have a policy of their own",
            OwnPolicies,
            problems.READ,
            (options.ONE_POLICY, *options.PAGE, *_READ),
        ),
        "GET /services/{service_name}/policy": Operation(
            "The policy of a service: balancing, breakers and routes",
            POLICY,
            problems.READ,
            (*_READ, options.UNCHANGED),
        ),
        "GET /services/{service_name}/routing": Operation(
            "The policy and all instances, for a client that picks by itself",
            Routing,
            problems.READ,
            _READ,
            headers=_LINK,
        ),
        "PUT /services/{service_name}/policy": Operation(
            "Set the policy of a service",
            POLICY,
            (*_SET_POLICY, *problems.BODY, InvalidPolicy, TooManyPolicies, MemoryFull),
            policy_conditions.CONDITIONS,
            POLICY,
            example={"balancing": {"policy": "p2c"}},
        ),
        "PUT /services/{service_name}/policy/applied": Operation(
            "Record the route without a match for `registry apply`; sets no policy",
            AppliedRoute,
            (*_SET_POLICY, *problems.BODY, InvalidPolicy),
            policy_conditions.CONDITIONS,
            POLICY,
            example={"routes": [{"subset": {"version": "v1"}}]},
        ),
        "POST /services/{service_name}/policy/preview": Operation(
            "What a policy would change, and each version's real share; sets nothing",
            PolicyPreview,
            (*problems.READ, *problems.BODY, InvalidPolicy),
            _READ,
            POLICY,
            example={"routes": [{"subset": {"version": "v1"}}]},
        ),
        "GET /services/{service_name}/policy/history": Operation(
            "The last policies of a service: who set them, and what changed",
            PolicyChanges,
            problems.READ,
            _READ,
        ),
        "POST /services/{service_name}/policy/undo": Operation(
            "Restore a policy from the history. It is safe to retry",
            PolicyChanges,
            (*_SET_POLICY, *problems.BODY, TooManyPolicies, MemoryFull),
            policy_conditions.CONDITIONS,
            orders.POLICY_UNDO_SCHEMA,
            example={"to": 0},
        ),
        "DELETE /services/{service_name}/policy": Operation(
            "Remove the policy of a service: the defaults apply",
            POLICY,
            _SET_POLICY,
            policy_conditions.CONDITIONS,
            headers=("X-Registry-Changed",),
        ),
        "GET /traffic": Operation(
            "Calls, errors, latency and the running canary of each service",
            TrafficList,
            problems.READ,
            _READ,
        ),
        "GET /traffic/history": Operation(
            "The sum of all services' calls and errors in the last hour",
            TotalHistory,
            problems.READ,
            _READ,
        ),
        "GET /services/{service_name}/traffic": Operation(
            "Calls, errors and latency of each version and instance, with verdicts",
            ServiceTraffic,
            problems.READ,
            (options.TRAFFIC_INSTANCES, *_READ),
        ),
        "GET /services/{service_name}/traffic/history": Operation(
            "The instances and calls of each version in the last hour",
            TrafficHistory,
            problems.READ,
            _READ,
        ),
        "PUT /services/{service_name}/canary": Operation(
            "Give a version a share of the calls, and the other versions the rest",
            ServiceTraffic,
            _CANARY,
            policy_conditions.CONDITIONS,
            orders.CANARY_SHARE_SCHEMA,
            example={"version": "v2", "pct": 10},
        ),
        "POST /services/{service_name}/canary/promote": Operation(
            "Give the canary all calls",
            ServiceTraffic,
            _CANARY,
            policy_conditions.CONDITIONS,
            orders.CANARY_END_SCHEMA,
            is_body_needed=False,
            example={"version": "v2"},
        ),
        "POST /services/{service_name}/canary/abort": Operation(
            "Roll the canary back: it gets no more calls",
            ServiceTraffic,
            _CANARY,
            policy_conditions.CONDITIONS,
            orders.ROLLBACK_SCHEMA,
            is_body_needed=False,
            example={"version": "v2"},
        ),
        "GET /breakers": Operation(
            "Circuit breakers that are not closed, with their causes",
            Breakers,
            problems.READ,
            (*options.BREAKERS, options.PERMITTED, *_READ),
        ),
        "POST /breakers/{service_name}/{instance}/{action}": Operation(
            "Force a breaker open or closed, or reset it",
            Breaker,
            (
                *problems.WRITE,
                *problems.BODY,
                UnknownService,
                UnknownInstance,
                AmbiguousId,
                RemoteInstance,
                BreakerChanged,
            ),
            body=orders.BREAKER_SCHEMA,
            is_body_needed=False,
            example={"reason": "it answers nonsense", "limit_seconds": 600},
        ),
    },
    "Draining": {
        "POST /instances/{service_id}/drain": Operation(
            "Take an instance out of the list, even if it registers again",
            Written,
            _DRAIN,
            body=orders.DRAIN_SCHEMA,
            is_body_needed=False,
            example={"reason": "new disk", "seconds": 3600},
        ),
        "POST /instances/{service_id}/undrain": Operation(
            "End the drain of an instance", Written, (*_UNKNOWN_ID, NotDrained)
        ),
        "POST /hosts/{host}/drain": Operation(
            "Drain all present instances on a host",
            HostWritten,
            _DRAIN,
            body=orders.DRAIN_SCHEMA,
            is_body_needed=False,
            example={"reason": "new kernel"},
        ),
        "POST /hosts/{host}/undrain": Operation(
            "End the drains on a host", HostWritten, (*problems.WRITE, InvalidField)
        ),
    },
    "Locks": {
        "PUT /locks/{lock}/{id}": Operation(
            "Take a lock if it is free. It never waits, and is safe to retry",
            Lock,
            (
                *problems.WRITE,
                *problems.BODY,
                ClientGone,
                AmbiguousId,
                LockHeld,
                LockDelayed,
                NotListed,
                TooManyLocks,
                MemoryFull,
            ),
            takes=(locks.ADDRESS,),
            body=locks.TERMS_SCHEMA,
            is_body_needed=False,
            example={"ttl_seconds": 15, "holder": "billing on host-7"},
        ),
        "POST /locks/{lock}/{id}": Operation(
            "Renew a lock", Lock, (*problems.WRITE, *problems.BODY, LockNotHeld)
        ),
        "DELETE /locks/{lock}/{id}": Operation(
            "Release a lock, after the work has stopped", Lock, _OF_HOLDER
        ),
        "GET /locks": Operation(
            "The locks that are held or delayed, by name",
            LockList,
            problems.WATCH,
            (locks.SEARCH, locks.AFTER, options.LIMIT, *options.BLOCKING, *_READ),
        ),
        "GET /locks/{lock}": Operation(
            "One lock. A contender waits here with `index` until it is free",
            Lock,
            problems.WATCH,
            (*options.BLOCKING, *_READ),
        ),
        "DELETE /locks/{lock}": Operation(
            "Break a lock. It is granted again a full TTL after its last renewal",
            Lock,
            _OF_HOLDER,
            (locks.FENCE,),
        ),
    },
    "Keys": {
        "GET /keys": Operation(
            "The names and sizes of keys, by folder. Consul's API has their values",
            Keys,
            problems.READ,
            (
                options.KEY_PREFIX,
                options.FOLDER_SIZES,
                options.AFTER_KEY,
                options.LIMIT,
                *_READ,
            ),
        ),
        "GET /sessions": Operation(
            "The sessions, oldest first, with the keys that they hold",
            Sessions,
            problems.READ,
            (options.ENDLESS, options.AFTER_SESSION, options.LIMIT, *_READ),
        ),
    },
    "Machines": {
        "GET /machines": Operation(
            "The machines that have a record, or all machines, by name",
            Machines,
            problems.READ,
            (options.HOSTS, options.TROUBLED, *options.PAGE, *_READ),
        ),
        "GET /machines/{machine}": Operation(
            "One machine, with its checks and its instances",
            MachineWithInstances,
            (*problems.READ, UnknownMachine),
            _READ,
        ),
        "PUT /machines/{machine}/maintenance": Operation(
            "Unlist your services on a machine, including later instances",
            MachineWritten,
            (
                *problems.WRITE,
                *problems.BODY,
                TooManyRegistrations,
                TooManyBytes,
                MemoryFull,
            ),
            body=orders.MAINTENANCE_SCHEMA,
            is_body_needed=False,
            example={"reason": "new kernel"},
        ),
        "DELETE /machines/{machine}/maintenance": Operation(
            "End the maintenance of a machine",
            MachineWritten,
            (*problems.WRITE, InvalidField),
        ),
        "DELETE /machines/{machine}": Operation(
            "Remove a machine with its checks and its maintenance. Its instances stay",
            MachineWritten,
            (*problems.WRITE, InvalidField, UnknownMachine),
        ),
    },
    "Outages and callers": {
        "GET /states": Operation(
            "The services that are down, degraded or idle, the worst first",
            HealthList,
            problems.READ,
            (options.STATES_LIMIT, *_READ),
        ),
        "GET /services/{service_name}/state": Operation(
            "The state of a service, with its problems, owner and runbook",
            ServiceHealth,
            problems.READ,
            _READ,
        ),
        "GET /expectations": Operation(
            "How many instances operators expect of each service",
            Expectations,
            problems.READ,
            _READ,
        ),
        "PUT /services/{service_name}/expectation": Operation(
            "Say how many instances a service should list, or that it may be empty",
            Expectation,
            (*problems.WRITE, *problems.BODY, TooManyExpectations, ExpectationChanged),
            (options.WAS_EXPECTED,),
            body=orders.EXPECTATION_SCHEMA,
            example={"instances": 3},
        ),
        "DELETE /services/{service_name}/expectation": Operation(
            "Remove an operator's expectation",
            Expectation,
            (*problems.WRITE, InvalidField, ExpectationChanged),
            (options.WAS_EXPECTED,),
        ),
        "GET /outages": Operation(
            "The services that are down, and unknown names that callers ask for",
            OutageList,
            problems.READ,
            (options.OUTAGES_LIMIT, *_READ),
        ),
        "POST /services/{service_name}/dismiss": Operation(
            "Accept that a service is down, has lost instances, or has no leader",
            Dismissed,
            (*problems.WRITE, InvalidField, NotDown),
        ),
        "GET /services/{service_name}/callers": Operation(
            "The callers of a service, and the services that it calls",
            ServiceCallers,
            problems.READ,
            _READ,
        ),
        "GET /dependencies": Operation(
            "All pairs of a caller and a service",
            Edges,
            problems.READ,
            (options.DEPENDENCIES_LIMIT, *_READ),
        ),
        "GET /failures": Operation(
            "The hosts of failing instances", Failures, problems.READ, _READ
        ),
    },
    "Syncs": {
        "GET /export": Operation(
            "The local instances and their changes, for the link of another datacenter",
            Export,
            (*problems.READ, NoLeader, TooManyWatchers),
            export.OPTIONS,
        ),
        "GET /syncs": Operation(
            "All syncs with their states and problems",
            Syncs,
            problems.READ,
            (*options.PAGE, *_READ),
        ),
        "PUT /syncs/{sync}": Operation(
            "The heartbeat that takes or keeps a sync. Send it every 5 seconds",
            SyncTerm,
            (
                *problems.WRITE,
                *problems.BODY,
                SyncNameTaken,
                TooManySyncs,
                LinkToItself,
                UpgradePending,
                MembersUnknown,
            ),
            body=syncs.REPORT_SCHEMA,
            example={"kind": "inventory", "holder": "vm-1/4711", "ttl_seconds": 3600},
        ),
        "DELETE /syncs/{sync}": Operation(
            "Remove a sync that has stopped, with all its copies",
            SyncRemoved,
            (*problems.WRITE, InvalidField, UnknownSync, SyncHeld, TooManySyncs),
            (options.FORCE,),
        ),
        "GET /syncs/{sync}/copies": Operation(
            "The copies of a sync", Copies, problems.READ, (*options.PAGE, *_READ)
        ),
        "POST /syncs/{sync}/copies": Operation(
            "Write and remove copies, as the holder of the sync",
            CopyRemarks,
            (*problems.WRITE, *problems.BODY, SyncHeld),
            body=syncs.CHANGES_SCHEMA,
            example={"term": 1280, "step": 1, "remove": ["db-1"]},
        ),
        "POST /syncs/{sync}/preview": Operation(
            "Check copies without writing them",
            CopyRemarks,
            (
                *problems.READ,
                *problems.BODY,
                TooManySyncs,
                LinkToItself,
                UpgradePending,
                MembersUnknown,
            ),
            body=syncs.PREVIEW_SCHEMA,
            example={"put": []},
        ),
        "GET /syncs/{sync}/names": Operation(
            "The names that a sync has reserved, each for one namespace",
            ReservedNames,
            problems.READ,
            (*options.PAGE, *_READ),
        ),
        "POST /syncs/{sync}/names": Operation(
            "Reserve names that are free, as the holder of the sync",
            NamesReserved,
            (*problems.WRITE, *problems.BODY, SyncHeld),
            body=syncs.NAMES_SCHEMA,
            example={
                "term": 1280,
                "step": 1,
                "names": [{"service_name": "web", "owner": "production"}],
            },
        ),
        "DELETE /syncs/{sync}/names/{service_name}": Operation(
            "Release a reserved name, or give it to another namespace",
            ReservedName,
            (*problems.WRITE, InvalidField, UnknownService),
            (options.NEW_OWNER,),
        ),
    },
    "Explaining": {
        "GET /why": Operation(
            "Why a service or an instance is in its present state, and what to try",
            Why,
            problems.READ,
            (options.QUESTION, options.EXACT, *_READ),
        ),
        "GET /instances/{service_id}": Operation(
            "One registration, even for about a day after it has ended",
            (Living, Gone),
            (*problems.READ, UnknownServiceId, AmbiguousId),
            _READ,
            headers=_LINK,
        ),
        "GET /services/{service_name}/registrations": Operation(
            "Every registration of a service, even where several share an address",
            Registrations,
            problems.READ,
            (*options.REGISTRATIONS, *_READ),
            headers=_LINK,
        ),
        "GET /services/{service_name}/history": Operation(
            "The last changes of a service's instances, with their causes",
            History,
            problems.READ,
            _READ,
            headers=_LINK,
        ),
        "GET /history": Operation(
            "The last changes of all services, with their causes",
            Changes,
            problems.READ,
            (options.WATCHED, *_OF_ALL, options.LIMIT, *_READ),
            headers=_LINK_AGE,
        ),
        "GET /audit": Operation(
            "Recent changes and refusals at all replicas",
            AuditList,
            (InvalidField,),
            options.AUDIT,
        ),
        "GET /refusals": Operation(
            "Writes that this replica refused, with the errors",
            Refusals,
            (InvalidField,),
            (options.REFUSED_NAME, options.REFUSED_LIMIT),
        ),
        "GET /refusals/tokens": Operation(
            "Removed or expired tokens that this replica has refused lately",
            RefusedTokens,
        ),
    },
    "Shared limits": {
        "GET /limits": Operation(
            "How full each shared limit is at this replica, and what fills it", Limits
        ),
        "GET /purge/{kind}": Operation(
            "What a purge of a name or prefix would remove",
            PurgePreview,
            (*problems.READ, InvalidField),
            purge.SELECTION,
        ),
        "POST /purge/{kind}": Operation(
            "Remove what a preview has shown, for about a second",
            Purged,
            (*problems.WRITE, InvalidField),
            (*purge.SELECTION, purge.INDEX),
        ),
    },
    "Tokens": {
        "GET /tokens": Operation(
            "The tokens of the cluster and of all members' files",
            TokenList,
            problems.READ,
            (*_READ, *tokens.PAGE),
        ),
        "POST /tokens": Operation(
            "Create a token. Only this answer has its secret",
            TokenWritten,
            _TOKEN,
            body=described("NewToken", "An entry as in the file.", tokens.CREATE),
            example={"name": "shop", "register": ["shop"], "discover": ["*"]},
            status=201,
        ),
        "PATCH /tokens/{token_name}": Operation(
            "Replace some rights or the expiry. A `per_second` of 0 lifts the limit",
            TokenWritten,
            _TOKEN,
            body=described("TokenChange", "The fields to replace.", tokens.CHANGE),
            example={"register": ["shop", "shop-*"]},
        ),
        "POST /tokens/{token_name}/rotate": Operation(
            "Make a new secret with the same rights and lifetime",
            TokenWritten,
            _TOKEN,
            body=described("TokenRotation", "The terms of a rotation.", tokens.ROTATE),
            is_body_needed=False,
            example={"overlap_seconds": 3600},
        ),
        "DELETE /tokens/{token_name}": Operation(
            "Remove a token. A repeated request checks where it still works",
            TokenWritten,
            (*_TOKENS, UnknownTokenName),
            (tokens.KEEP_NEWEST, tokens.ID),
        ),
        "POST /tokens/import": Operation(
            "Copy entries of a tokens file. It never overwrites or revives an entry",
            TokensImported,
            _TOKENS,
            body=described("TokenImport", "Entries of a file.", tokens.IMPORT),
            example={"tokens": [{"name": "web", "certificate": "web.example.com"}]},
        ),
        "POST /tokens/review": Operation(
            "Confirm that the tokens are right after a restore",
            TokensConfirmed,
            _TOKENS,
        ),
    },
    "Running": {
        "GET /health": Operation(
            "Liveness. It fails only for faults that a restart can repair",
            Health,
            others={503: Health},
        ),
        "GET /ready": Operation(
            "Readiness: whether this replica can take requests",
            Ready,
            (InvalidField, Stopping, DiskFailed, NotCaughtUp, NoLeader),
            (options.LEADER,),
        ),
        "GET /cluster": Operation("The leader, and the state of each replica", Cluster),
        "GET /activity": Operation(
            "Requests, errors and latencies of this replica in the last 15 minutes",
            Activity,
        ),
        "GET /access": Operation("What you may do with your token", Access),
        "PUT /cluster/members/{node_id}": Operation(
            "Add a replica. It votes as soon as it has caught up",
            RosterAfterAdding,
            _MEMBERS,
        ),
        "DELETE /cluster/members/{node_id}": Operation(
            "Remove a replica", Roster, (*_MEMBERS, UnknownMember)
        ),
        "GET /upgrade": Operation("The state of a rolling upgrade", Upgrade),
        "POST /upgrade/finalize": Operation(
            "Finalize a rolling upgrade. It cannot be rolled back afterwards",
            Upgrade,
            problems.WRITE,
        ),
        "GET /access/snapshot": Operation(
            "Which clients get snapshots, and which secrets of checks these expose",
            SnapshotAccess,
        ),
        "GET /snapshot": Operation(
            "The whole catalog as a file. `registry snapshot save` also verifies it",
            "application/octet-stream",
            problems.READ,
            (*_READ, options.CONFIRM),
        ),
        "POST /snapshot/saved": Operation(
            "Confirm that a snapshot is stored and verified, for the metrics",
            SnapshotSaved,
        ),
        "GET /metrics": Operation("Metrics for Prometheus", "text/plain"),
        "GET /openapi.json": Operation("This document", "application/json"),
        "GET /docs": Operation("This document as a page", "text/html"),
        "GET /": Operation(
            "The console: a page that shows the cluster live, and changes it",
            "text/html",
            takes=(options.WATCHED,),
        ),
        "GET /page.css": Operation("Styles of the pages", "text/css"),
        "GET /page.js": Operation("Script of the page", "text/javascript"),
        "GET /stream.js": Operation("Script of the page", "text/javascript"),
        "GET /page/{file}": Operation(
            "Scripts and styles of the page", "text/javascript", (NotFound,)
        ),
    },
}
