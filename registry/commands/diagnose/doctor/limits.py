"""Finds shared limits that are nearly reached, and names the cause and the fix."""

import shlex
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress

from registry.commands.arguments.login_files import command_line
from registry.commands.asking.all_replicas import ClusterState, ask_each
from registry.commands.asking.replicas import authorization_for
from registry.commands.failures import Unavailable
from registry.diagnosis.replica_rules import BEHIND_ENTRIES, MIB
from registry.limits.budgets.fair_share import WARNING_SHARE
from registry.wire.advice import ADVICE
from registry.wire.cluster import Cluster
from registry.wire.findings import Finding
from registry.wire.leaks import Limits
from registry.wire.limits import LEAK_SHARE, LimitUse

# The findings with these codes are only notes. A limit counts as a problem only once it
# is reached.
CODES = ("keys_nearly_full", "limit_nearly_full", "locks_nearly_full")
# The key-value store counts as full at this fraction of its limit, because large values
# are refused before the limit is reached.
KEYS_FULL_SHARE = 0.99
CONNECTIONS_LOW = "connections_low"

# Maps a limit to the first word of its findings' codes. For example, the limit
# "sessions" has the codes "keys_full" and "keys_nearly_full". Limits that are not
# listed here use the word "limit".
_CODES = {"keys": "keys", "key_bytes": "keys", "sessions": "keys", "locks": "locks"}
_IN_BYTES = ("memory", "key_bytes", "registration_bytes")
# The names of these limits are also valid as the KIND of `registry purge`.
_SETTINGS = ("drains", "expectations", "policies")
# Limits on replicated state, shared by the cluster. All others are per replica.
_OF_CLUSTER = {*_CODES, *_IN_BYTES, *_SETTINGS, "registrations", "services", "syncs"}

# Maps a replica's node id to its usage of each limit.
Uses = Mapping[str, Sequence[LimitUse]]


def uses_of(state: ClusterState, named: Sequence[str]) -> Uses:
    """Get each replica's usage of its limits. Older replicas are left out.

    ``named`` are the addresses in --url.
    """
    token = authorization_for([*named, *(one.url for one in state.replicas)])
    found = {}
    for node_id, answer in ask_each(state.answering, "/limits", token)[0].items():
        with suppress(Unavailable):
            found[node_id] = answer.read(Limits).limits
    return found


def filling(state: ClusterState, uses: Uses) -> Iterator[Finding]:
    """Report each limit that is at least 80 % used.

    A cluster-wide limit is reported only once, not for each replica.
    """
    newest = max((status.index for status in state.all_statuses), default=0)
    rows = [
        (status, use)
        for status in state.all_statuses
        for use in uses.get(status.node_id) or _older_uses(status)
        if use.used >= WARNING_SHARE * use.maximum > 0
        and (use.limit not in _OF_CLUSTER or newest - status.index <= BEHIND_ENTRIES)
    ]
    rows.sort(key=lambda row: (not row[1].filler_kind, -row[1].used / row[1].maximum))
    reported: dict[tuple[str, str], tuple[Cluster, LimitUse]] = {}
    for status, use in rows:
        where = "" if use.limit in _OF_CLUSTER else f"{status.node_id}: "
        _, first = reported.setdefault((where, use.limit), (status, use))
        # If several replicas report the same limit, prefer a report that points to a
        # leak. A replica that has restarted since the usage grew has not seen that
        # growth, so its report may miss the leak.
        if use.looks_like_leak and not first.looks_like_leak:
            reported[where, use.limit] = status, use
    for (where, _), (status, use) in reported.items():
        yield _finding(where, use, status.degraded)


def _older_uses(status: Cluster) -> Iterator[LimitUse]:
    """Yield the usage of limits from the status of a replica older than 0.6.0."""
    if keys := status.key_store:
        yield LimitUse("keys", keys.keys, keys.max_keys)
        yield LimitUse("key_bytes", keys.size_bytes, keys.max_size_bytes)
        yield LimitUse("sessions", keys.sessions, keys.max_sessions)
    if locks := status.locks:
        yield LimitUse("locks", locks.held + locks.delayed, locks.max_locks)


def _finding(where: str, use: LimitUse, degraded: Sequence[str]) -> Finding:
    group, name = _CODES.get(use.limit, "limit"), use.limit.replace("_", " ")
    is_full = use.used >= use.maximum * (KEYS_FULL_SHARE if group == "keys" else 1)
    code = f"{group}_full" if is_full else f"{group}_nearly_full"
    if use.limit == "connections" and CONNECTIONS_LOW in degraded:
        code = CONNECTIONS_LOW
    amount = f"{use.used:,} of {use.maximum:,} {name}"
    if use.limit in (*_IN_BYTES, "xds_memory"):
        amount = f"{use.used // MIB:,} of {use.maximum // MIB:,} MiB"
    state = "nearly reached"
    if is_full:
        fate = "has to wait" if use.limit == "checks" else "is refused"
        first = "its heaviest user" if use.growth_share is None else "what grows most"
        state = f"reached, so {first} {fate}"
    subject = "the catalog's memory" if use.limit == "memory" else name
    text = f"{where}the limit on {subject} is {state}: {amount}"
    share = f"about {use.filler_share:.0%}"
    if use.looks_like_leak:
        part = "The largest part"
        if use.growth_share is not None:
            part = f"About {use.growth_share:.0%} of the latest growth"
            share = f"they now take {share} of what is used"
        return Finding(
            code, f"{text}. {part} goes to {_filler(use)}: {share}", _remedy(use)
        )
    if use.growth_share is not None:
        text = f"{text}. No name or prefix stands out in the growth that was seen"
    if use.filler_share >= LEAK_SHARE:
        text = f"{text}. The largest part goes to {_filler(use)}: {share}"
    elif use.filler_kind:
        text = f"{text}. No name or prefix takes more than {share}"
    # Advise adding memory only if the replica has told us what uses up the limit. A
    # replica older than 0.6.0 does not tell us, so the cause could still be a leak.
    is_known = use.filler_kind or use.growth_share is not None
    is_grown = use.limit in ("memory", "keys", "key_bytes") and is_known
    return Finding(code, text, ADVICE["limit_outgrown" if is_grown else code])


def _filler(use: LimitUse) -> str:
    if not use.filler:
        return f"{use.filler_kind} that your token may not see"
    if use.filler == "*":
        return f"{use.filler_kind} with random names"
    return f"the {use.filler_kind} {use.filler!r}"


def _remedy(use: LimitUse) -> str:
    if use.limit == "checks":
        return ADVICE["leak_of_checks"]
    if use.limit not in _OF_CLUSTER:
        return ADVICE["leak_at_replica"]
    if use.filler_kind == "syncs":
        return ADVICE["leak_of_syncs"]
    if use.filler in ("", "*"):
        return ADVICE["leak_unnamed" if use.filler else "leak_hidden"]
    kind = use.limit if use.limit in _SETTINGS else use.filler_kind
    # Suggest a dry run for keys, as the registry cannot know if a key is still needed.
    options = ["--dry-run"] if kind == "keys" else []
    command = command_line("purge", kind, use.filler, *options)
    if use.filler.startswith("-"):
        command = (
            f"{command_line('purge', kind, *options)} -- {shlex.quote(use.filler)}"
        )
    advice = ADVICE.get(f"leak_of_{kind}", ADVICE["leak"])
    return advice.format(command=command)
