"""Counts requests that are harmless once, but show a misconfiguration if they recur.

Each replica counts the requests that it handles. A client may reach a different replica
each time, so the command line applies ``findings_about`` to the counts of all replicas.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from registry.support.bounded_map import BoundedMap
from registry.support.wording.enumerations import listed
from registry.wire.advice import ADVICE, finding
from registry.wire.explanations import ClientTrouble, TroubleCode
from registry.wire.findings import Finding

# A client tried to write with a feature that the registry lacks, or does not offer to
# this client.
NOT_OFFERED: Final = "not_offered"
# A client can use these features only if it has permissions for keys, and only once the
# cluster's upgrade is finalized.
OF_KEYS = ("key-value store", "sessions", "transactions")
# A machine has deregistered a live registration that another machine had made.
ENDED_BY_OTHER: Final = "ended_by_other"
# A client read keys with a token that this replica does not know, and the key-value
# store was not empty.
KEYS_UNKNOWN_TOKEN: Final = "keys_unknown_token"
# A key write was refused, because no entry of the tokens file has the permission
# `backup`.
KEYS_NEED_BACKUP: Final = "keys_need_backup"
# The code of the finding "clients use tokens that this cluster does not know". That
# finding summarizes the CLUSTER_REPLACED troubles whose subject is TOKEN.
TOKENS_LOST = "tokens_lost"
# These findings concern clients. They do not mean that the cluster is unhealthy.
CODES = (NOT_OFFERED, ENDED_BY_OTHER, KEYS_UNKNOWN_TOKEN, KEYS_NEED_BACKUP, TOKENS_LOST)
# A client remembers a previous cluster: see `new_cluster`.
CLUSTER_REPLACED: Final = "cluster_replaced"
# The values of the field ``subject`` in a CLUSTER_REPLACED trouble. The value says what
# revealed that the client knew another cluster: a heartbeat, a watch, or a token.
HEARTBEAT = "heartbeat"
WATCHER = "watcher"
TOKEN = "token"

# At most this many troubles are kept for each code. Beyond that, the oldest is dropped.
KEPT = 500
FORGOTTEN_AFTER_S = {
    NOT_OFFERED: 600.0,
    KEYS_UNKNOWN_TOKEN: 600.0,
    KEYS_NEED_BACKUP: 600.0,
    ENDED_BY_OTHER: 3_600.0,
    CLUSTER_REPLACED: 1_800.0,
}
# A bad request becomes a finding once it has been seen this many times. Twice is not
# enough, as a person may try twice by hand.
OFTEN = 3
MAX_NAMED = 5


def trouble_of(
    code: TroubleCode, client: str, subject: str, service_id: str = "", owner: str = ""
) -> ClientTrouble:
    """Describe one request, for ``ClientTroubles.note`` to count."""
    return ClientTrouble(code, client, subject, service_id, owner, count=0)


class ClientTroubles:
    """Counts one replica's *troubles*: requests that suggest a misconfigured client."""

    def __init__(self) -> None:
        # For each code, maps a trouble to its count and the time it was last seen. The
        # newest trouble is last.
        self._seen: dict[str, BoundedMap[ClientTrouble, tuple[int, float]]] = {
            code: BoundedMap(KEPT) for code in FORGOTTEN_AFTER_S
        }

    def note(self, trouble: ClientTrouble, now_s: float) -> None:
        """Count one request."""
        seen = self._seen[trouble.code]
        count, last_s = seen.pop(trouble, (0, now_s))
        is_recent = now_s - last_s < FORGOTTEN_AFTER_S[trouble.code]
        seen.put(trouble, (count + 1 if is_recent else 1, now_s))

    def recent(self, now_s: float) -> list[ClientTrouble]:
        """Return the troubles that have not expired yet, with their counts."""
        return [
            replace(trouble, count=count)
            for code, seen in self._seen.items()
            for trouble, (count, last_s) in seen.items()
            if now_s - last_s < FORGOTTEN_AFTER_S[code]
        ]


def findings_about(troubles: Iterable[ClientTrouble]) -> Iterator[Finding]:
    """Yield the findings for the troubles of one or more replicas."""
    counts: dict[str, Counter[ClientTrouble]] = {
        code: Counter() for code in FORGOTTEN_AFTER_S
    }
    for trouble in troubles:
        if trouble.code in counts:
            counts[trouble.code][replace(trouble, count=0)] += trouble.count
    yield from _of_former_cluster(counts[CLUSTER_REPLACED])
    yield from _of_endings(counts[ENDED_BY_OTHER])
    yield from _of_refused_features(counts[NOT_OFFERED])
    if readers := [
        t.client for t, n in counts[KEYS_UNKNOWN_TOKEN].items() if n >= OFTEN
    ]:
        text = "clients keep reading keys with an unknown token, and get none"
        yield finding(KEYS_UNKNOWN_TOKEN, f"{text}: {_named(readers)}")
    if writers := [one.client for one in counts[KEYS_NEED_BACKUP]]:
        yield finding(
            KEYS_NEED_BACKUP,
            "writes of keys were refused in the last 10 minutes, as no token had"
            f" backup = true (admin does not count): {_named(writers)}",
        )


def _of_refused_features(counts: Counter[ClientTrouble]) -> Iterator[Finding]:
    of_keys: list[str] = []
    of_others: list[str] = []
    for one, count in counts.items():
        if count >= OFTEN:
            clients = of_keys if one.subject in OF_KEYS else of_others
            clients.append(f"{one.client} ({one.subject})")
    if of_keys:
        text = "clients keep writing keys or sessions, and are refused"
        yield Finding(NOT_OFFERED, f"{text}: {_named(of_keys)}", ADVICE["keys_refused"])
    if of_others:
        text = "clients keep writing to what this registry lacks"
        yield finding(NOT_OFFERED, f"{text}: {_named(of_others)}")


def _of_former_cluster(counts: Counter[ClientTrouble]) -> Iterator[Finding]:
    """Yield findings if clients remember a previous cluster.

    A single unknown id or a single outdated watcher is not enough evidence, even if a
    person sends the request twice.
    """
    tokens = Counter({one: n for one, n in counts.items() if one.subject == TOKEN})
    if tokens.total() >= OFTEN:
        yield finding(
            TOKENS_LOST,
            f"clients at {_named(one.client for one in tokens)} were refused in the"
            " last 30 minutes: this cluster has no record of their srt_cluster_ tokens."
            " Perhaps it has lost its disks, or was restored from an older backup",
        )
    counts = counts - tokens
    ids = {one.service_id for one in counts if one.subject == HEARTBEAT}
    watchers = {one.client for one in counts if one.subject == WATCHER}
    clients = {one.client for one in counts}
    if len(ids) + len(watchers) > 1 and (len(clients) > 1 or counts.total() >= OFTEN):
        yield finding(
            CLUSTER_REPLACED,
            "this cluster is new: it began with an empty catalog less than an hour ago."
            f" But clients at {_named(clients)} know another one, whose registrations,"
            " policies and drains are not here. Perhaps all replicas have lost their"
            " disks",
        )


def _of_endings(counts: Counter[ClientTrouble]) -> Iterator[Finding]:
    """Yield a finding if machines keep deregistering each other's services.

    A deregistration is reported if it has happened at least OFTEN times. It is also
    reported if one of its two machines appears in both roles: the machine has removed
    another machine's registration, and has had one of its own removed.

    An operator who cleans up meets neither condition. The operator removes each
    registration only once, and owns no registrations that others could remove.
    """
    both = {one.client for one in counts} & {one.owner for one in counts}
    found = [
        one
        for one, count in counts.items()
        if count >= OFTEN or one.client in both or one.owner in both
    ]
    if found:
        endings = _named(f"{t.client} ended {t.subject} of {t.owner}" for t in found)
        text = "machines keep ending living Consul registrations of other machines"
        yield finding(ENDED_BY_OTHER, f"{text}: {endings}")


def _named(texts: Iterable[str]) -> str:
    return listed(sorted(set(texts)), MAX_NAMED)
