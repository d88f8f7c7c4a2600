"""Who may connect, and how that is protected."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from registry.commands.asking.all_replicas import ClusterState, MemberStatus, ask_each
from registry.commands.asking.replicas import authorization_for
from registry.diagnosis.advice import finding
from registry.diagnosis.replica_rules import other_tokens
from registry.wire.findings import Finding
from registry.wording.enumerations import listed

# How a replica authenticates others, in ``raft_security`` and ``secured_by``.
CERTIFICATE, KEY = "certificate", "key"
# These precede the reason in a member's ``trouble``; see ``cluster.transport``.
THEIRS_REFUSED = "we do not trust its certificate"
OURS_REFUSED = "it refuses our certificate"
# A replica reports this reason itself, as ``raft_certificate_ends``.
EXPIRED = "it has expired"


class Refusal(NamedTuple):
    """A certificate that one replica refuses."""

    # True if it is the certificate of the member, not of the replica that we asked.
    is_theirs: bool
    reason: str


def certificate_refusal(member: MemberStatus) -> Refusal | None:
    """Return whose certificate keeps a replica and this member apart, if one does."""
    for phrase in (THEIRS_REFUSED, OURS_REFUSED):
        _, found, rest = member.trouble.partition(phrase)
        if found:
            reason = rest.removeprefix(": ").partition("; ")[0]
            return Refusal(phrase == THEIRS_REFUSED, reason)
    return None


def certificates(state: ClusterState) -> Iterator[Finding]:
    """Certificates that other replicas refuse, or would for a new connection.

    Both sides report a refusal, and the refusing side knows the reason best.
    """
    refused: dict[str, dict[str, str]] = {}
    for status, member in state.views:
        if (refusal := certificate_refusal(member)) is None:
            continue
        owner, by = member.node_id, status.node_id
        if not refusal.is_theirs:
            owner, by = by, owner
        reasons = refused.setdefault(owner, {})
        if refusal.is_theirs or by not in reasons:
            reasons[by] = refusal.reason
    others = len(state.replicas) - 1
    judges = {by for reasons in refused.values() for by in reasons}
    for judge in sorted(judges):
        owners = [owner for owner, reasons in refused.items() if [*reasons] == [judge]]
        if len(owners) == others > 1:
            why = "; ".join(sorted({refused.pop(owner)[judge] for owner in owners}))
            text = f"{judge} refuses the certificates of all others: {why}"
            yield finding("refuses_certificates", text, node_id=judge)
    degraded = {status.node_id: status.degraded for status in state.statuses}
    for owner, reasons in refused.items():
        why, by = "; ".join(dict.fromkeys(reasons.values())), listed(sorted(reasons))
        codes = degraded.get(owner, ())
        is_expired = "raft_certificate_ends" in codes and why.startswith(EXPIRED)
        if "raft_certificate_refused" in codes or is_expired:
            continue  # The owner complains itself: see `complaints`.
        text = f"{owner}: its certificate for the other replicas is refused by {by}:"
        text = f"{text} {why}. Open connections stay, but new ones fail"
        yield finding("certificate_refused", text, node_id=owner, by=by)


def raft_security(state: ClusterState) -> Iterator[Finding]:
    """How far the switch from the shared Raft key to certificates is.

    The last step is to remove the key. That must cut no connection, so we advise it
    only if every replica was asked.
    """
    accepted = {s.node_id: s.raft_security or () for s in state.statuses}
    certified = [n for n, ways in accepted.items() if CERTIFICATE in ways]
    with_key = [n for n, ways in accepted.items() if KEY in ways]
    links = [
        (status.node_id, member.node_id, member.secured_by)
        for status, member in state.views
        if member.node_id != status.node_id
    ]
    named: set[frozenset[str]] = set()
    for one, other, secured_by in links:
        pair = frozenset((one, other))
        if secured_by == KEY and pair <= {*certified} and pair not in named:
            named.add(pair)
            text = f"{one} reaches {other} only by the shared Raft key, although both"
            text = f"{text} have certificates. Without the key, they would be cut off"
            yield finding("raft_key_in_use", text, node_id=one)
    others = [n for n in with_key if n not in certified]
    without_key = [n for n in certified if n not in with_key]
    if without_key and others:
        text = f"{listed(others)} can use only the shared Raft key, but it was removed"
        text = f"{text} from {listed(without_key)}. New connections between them fail"
        yield finding("raft_key_missed", text)
    elif certified and others:
        text = "the replicas change from the shared Raft key to certificates. Without"
        yield finding("raft_switch_pending", f"{text} a certificate: {listed(others)}")
    is_valid = not any("raft_files_invalid" in s.degraded for s in state.statuses)
    is_over = is_valid and state.is_complete and len(certified) == len(state.replicas)
    if is_over and with_key and {how for _, _, how in links} <= {CERTIFICATE}:
        text = "all replicas use certificates among themselves, and still accept the"
        yield finding("raft_key_left", f"{text} shared Raft key: {listed(with_key)}")


def tokens(state: ClusterState) -> Iterator[Finding]:
    """Tokens that differ. Its peers also tell of a replica that refuses our token."""
    found: list[Finding] = []
    for status in state.statuses:
        peers = {member.node_id: member.same_tokens for member in status.members}
        found += other_tokens(status.node_id, peers)
    yield from dict.fromkeys(found)


def open_http(state: ClusterState) -> Iterator[Finding]:
    """HTTP ports without authentication; one finding covers all replicas."""
    open_to_all = [status.node_id for status in state.statuses if status.open]
    if open_to_all:
        text = f"{listed(open_to_all)}: every client that reaches the HTTP port may"
        yield finding("open_http", f"{text} register, and so divert traffic")


def exposed_secrets(state: ClusterState, named: Sequence[str]) -> Iterator[Finding]:
    """What clients without the right ``backup`` get: secrets of checks, and no keys.

    Unlike the other checks, this one asks the replicas: each has its own tokens file.
    ``named`` are the user's addresses.
    """
    token = authorization_for([*named, *(one.url for one in state.replicas)])
    answers, _ = ask_each(state.answering, "/access/snapshot", token)
    if lacking := [n for n, answer in answers.items() if answer.field("keys_left_out")]:
        yield finding(
            "keys_not_backed_up",
            f"{listed(lacking)}: there are keys, but no entry of the tokens file has"
            " `backup`. So no key can be written there, and only the snapshots of"
            " administrators hold the keys",
        )
    exposing = {n: answer for n, answer in answers.items() if answer.field("exposed")}
    if exposing:
        first = next(iter(exposing.values()))
        names = listed(first.texts("exposed"))
        who = 'every token with discover = ["*"]'
        code = "secrets_in_snapshots"
        if first.field("readers") == "anyone":
            who, code = "every client", "secrets_without_tokens"
        yield finding(
            code,
            f"{listed(list(exposing))}: {who} can get a snapshot, which shows the"
            " headers, bodies, passwords and queries of checks, such as those of"
            f" {names}",
        )
