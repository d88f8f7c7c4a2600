"""The doctor's checks for certificates, the Raft key, tokens and exposed secrets."""

from collections.abc import Iterator, Sequence
from contextlib import suppress

from registry.commands.asking.all_replicas import ClusterState, ask_each
from registry.commands.asking.replicas import authorization_for
from registry.commands.failures import Unavailable
from registry.diagnosis.replica_rules import other_tokens
from registry.support.wording.enumerations import listed
from registry.wire.advice import finding
from registry.wire.cluster import Member, SnapshotAccess, TroubleCode
from registry.wire.findings import Finding

# The ways in which a replica can authenticate other replicas. These values appear in
# ``raft_security`` and ``secured_by``.
CERTIFICATE, KEY = "certificate", "key"
READ_KEY = "read_replica_key"


def is_certificate_refused(member: Member) -> bool:
    """True if a refused certificate affects the connection to this member.

    ``member`` is an entry in some replica's status. Either that replica refuses the
    member's certificate, or the member refuses that replica's certificate.
    """
    codes = {TroubleCode.THEIR_CERTIFICATE, TroubleCode.OUR_CERTIFICATE}
    return not codes.isdisjoint(member.trouble_codes)


def certificates(state: ClusterState) -> Iterator[Finding]:
    """Report certificates that peers refuse, or would refuse on a new connection.

    A refusal appears in the status of both replicas: the certificate's owner, and the
    peer that refuses the certificate. We prefer the peer's report, as the peer knows
    the reason best.
    """
    # Refusals, keyed by the certificate's owner and then by the refusing replica.
    refused: dict[str, dict[str, Member]] = {}
    for status, member in state.views:
        if not is_certificate_refused(member):
            continue
        owner, by = member.node_id, status.node_id
        is_theirs = TroubleCode.THEIR_CERTIFICATE in member.trouble_codes
        if not is_theirs:
            owner, by = by, owner
        reports = refused.setdefault(owner, {})
        if is_theirs or by not in reports:
            reports[by] = member
    others = len(state.replicas) - 1
    judges = {by for reports in refused.values() for by in reports}
    for judge in sorted(judges):
        owners = [owner for owner, reports in refused.items() if [*reports] == [judge]]
        if len(owners) == others > 1:
            whys = {refused.pop(owner)[judge].certificate_problem for owner in owners}
            why = "; ".join(sorted(whys))
            text = f"{judge} refuses the certificates of all others: {why}"
            yield finding("refuses_certificates", text, node_id=judge)
    degraded = {status.node_id: status.degraded for status in state.statuses}
    for owner, reports in refused.items():
        why = "; ".join(dict.fromkeys(m.certificate_problem for m in reports.values()))
        by, first = listed(sorted(reports)), next(iter(reports.values()))
        codes = degraded.get(owner, ())
        is_expired = TroubleCode.CERTIFICATE_EXPIRED in first.trouble_codes
        reports_expiry = is_expired and "raft_certificate_ends" in codes
        if "raft_certificate_refused" in codes or reports_expiry:
            continue  # The certificate's owner reports this itself: see `complaints`.
        text = f"{owner}: its certificate for the other replicas is refused by {by}:"
        text = f"{text} {why}. Open connections stay, but new ones fail"
        yield finding("certificate_refused", text, node_id=owner, by=by)


def raft_security(state: ClusterState) -> Iterator[Finding]:
    """Report the progress of the switch from the shared Raft key to certificates.

    The last step is to remove the key. That must not break any connection, so we advise
    it only if every replica has responded.
    """
    accepted = {s.node_id: s.raft_security for s in state.statuses}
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
        readers = (one for status in state.statuses for one in status.read_replicas)
        if by_key := sorted({one.node_id for one in readers if one.secured_by == KEY}):
            text = "the members use certificates, but read replicas still log in with"
            yield finding(READ_KEY, f"{text} the read key: {listed(by_key)}")
            return
        text = "all replicas use certificates among themselves, and still accept the"
        yield finding("raft_key_left", f"{text} shared Raft key: {listed(with_key)}")


def tokens(state: ClusterState) -> Iterator[Finding]:
    """Report replicas whose tokens differ from their peers'.

    This check uses what the replicas report about their peers, so it also covers a
    replica that refuses our token.
    """
    found: list[Finding] = []
    for status in state.statuses:
        peers = {member.node_id: member.same_tokens for member in status.members}
        found += other_tokens(status.node_id, peers)
    yield from dict.fromkeys(found)


def open_http(state: ClusterState) -> Iterator[Finding]:
    """Report HTTP ports without authentication, in one finding for all replicas."""
    open_to_all = [status.node_id for status in state.statuses if status.open]
    if open_to_all:
        text = f"{listed(open_to_all)}: every client that reaches the HTTP port may"
        yield finding("open_http", f"{text} register, and so divert traffic")


def exposed_secrets(state: ClusterState, named: Sequence[str]) -> Iterator[Finding]:
    """Report the problems that arise if no token has the permission `backup`.

    There are two: snapshots can expose the secrets of health checks, and snapshots lack
    the key-value store.

    Each replica has its own tokens file, so this function sends a request to each
    replica. ``named`` holds the addresses in --url.
    """
    token = authorization_for([*named, *(one.url for one in state.replicas)])
    answers, _ = ask_each(state.answering, "/access/snapshot", token)
    access = {}
    for node_id, answer in answers.items():
        with suppress(Unavailable):
            access[node_id] = answer.read(SnapshotAccess)
    if lacking := [n for n, one in access.items() if one.keys_left_out]:
        yield finding(
            "keys_not_backed_up",
            f"{listed(lacking)}: there are keys, but no entry of the tokens file has"
            " `backup`. So no key can be written there, and only the snapshots of"
            " administrators hold the keys",
        )
    if exposing := [n for n, one in access.items() if one.exposed]:
        first = access[exposing[0]]
        names = listed(first.exposed)
        who = 'every token with discover = ["*"]'
        code = "secrets_in_snapshots"
        if first.readers == "anyone":
            who, code = "every client", "secrets_without_tokens"
        yield finding(
            code,
            f"{listed(exposing)}: {who} can get a snapshot, which shows the"
            " headers, bodies, passwords and queries of checks, such as those of"
            f" {names}",
        )
