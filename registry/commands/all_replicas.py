"""Asks every replica the same question, at the same time, for the command line."""

import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, replace
from http import HTTPStatus
from ssl import SSLCertVerificationError, SSLError
from typing import NamedTuple
from urllib.parse import urlsplit

import msgspec

from registry.addresses import host_port, is_loopback, split_host_port
from registry.client.asking.addresses import DEFAULT_URL, MAX_REPLICAS, URL_SETTING
from registry.client.asking.plain_http import CONNECT_TIMEOUT_S, FAILURES
from registry.client.asking.reasons import (
    NO_KEY_USAGE,
    NOT_LISTENING,
    UNKNOWN_AUTHORITY,
    UNKNOWN_HOST,
    may_need_certificate,
    reason,
)
from registry.client.authorities import CA_SETTING
from registry.client.credentials import FILE_SETTING, Authorization
from registry.commands import own_replica
from registry.commands.answer import LEADER_SILENT, TOKEN_CODES, Answer
from registry.commands.replicas import (
    TOKEN_WITHHELD,
    ask,
    authorization_for,
    no_answer,
    request,
)
from registry.config.parsers import parse_advertise
from registry.config.settings import Config
from registry.services.trouble_rules import is_heard

# With it, a command beside a replica has that replica's certificate.
CERTIFICATE_SETTING = "SERVICE_REGISTRY_TLS_CERT_FILE"
# One that hangs must not hold up the others for long.
EACH_TIMEOUT_S = 3.0
NO_REGISTRY = "it is not a service registry"


# -- what is known of a replica


class Place(NamedTuple):
    """Where to ask a member."""

    # Empty if it is not known.
    url: str
    # Where another member reaches it, if that may help: the name in the URL can lead to
    # its former address for a while, as DNS answers are cached.
    ip_address: str = ""


class Member(msgspec.Struct, frozen=True):
    """One member, as another one sees it."""

    node_id: str
    http: str = ""
    connected: bool = False
    index: int | None = None
    lag: int | None = None
    trouble: str = ""
    contact_age_ms: int | None = None
    # Where the other replicas reach it.
    raft: str = ""
    # What protects the connection to it: "certificate", "key", or nothing.
    secured_by: str = ""
    # Whether it has greeted the one that answers since that one's start.
    greeted: bool | None = None
    # Where the one that answers is connected to it.
    ip_address: str = ""
    votes: bool = True

    @property
    def place(self) -> Place:
        """Where to ask it. An address of its own machine alone is no outdated name."""
        is_local = is_loopback(urlsplit(self.http).hostname or "localhost")
        return Place(self.http, "" if is_local else self.ip_address)


def connection_to(member: Mapping[str, object]) -> object:
    """Return True, False, or "silent" if a connected member sends nothing."""
    age_ms = member.get("contact_age_ms")
    if member.get("connected") is True and isinstance(age_ms, int):
        return is_heard(True, age_ms) or "silent"
    return member.get("connected")


class PartlyReachable(msgspec.Struct, frozen=True):
    """An instance that the leader cannot reach, while most replicas can."""

    name: str
    host: str
    port: int
    cause: str


class ReplicaStatus(msgspec.Struct, frozen=True):
    """The answer to ``GET /cluster``. Older versions leave out the later fields."""

    node_id: str
    role: str
    term: int
    index: int
    leader: str | None
    members: tuple[Member, ...]
    cluster_id: str = ""
    caught_up: bool = True
    degraded: tuple[str, ...] = ()
    waiting_for: str = ""
    version: str = ""
    schema: int = 0
    written_schema: int = 0
    open: bool = False
    time_ms: int | None = None
    disk_free_bytes: int | None = None
    # None also if the file system has no limit.
    disk_free_inodes: int | None = None
    sync_p99_ms: float | None = None
    partly_reachable: tuple[PartlyReachable, ...] = ()
    # What it accepts from other replicas: "certificate", "key".
    raft_security: tuple[str, ...] | None = None
    # What exactly is wrong, by some of the codes in ``degraded``.
    reasons: Mapping[str, str] = {}

    @property
    def hears_leader(self) -> bool:
        """False if it knows none, or has not heard it lately."""
        return bool(self.leader) and LEADER_SILENT not in self.degraded


# Made once, as msgspec crashes if several threads use a new type at the same time.
_STATUS = msgspec.json.Decoder(ReplicaStatus)


@dataclass(frozen=True, slots=True)
class Replica:
    """One member of the cluster, and its answer, if it gave one."""

    node_id: str
    # Where it was asked; empty if its address is not known.
    url: str
    status: ReplicaStatus | None
    # Why there is no status.
    reason: str = ""
    # It runs, but refuses us: the setting that would help.
    missing_setting: str = ""
    # How far its clock is ahead of ours, and how wrong that may be.
    clock_ahead_s: float = 0.0
    clock_error_s: float = 0.0
    # Where it answered, if there was no connection by the URL.
    ip_address: str = ""

    @property
    def place(self) -> Place:
        """Where to ask it again."""
        return Place(self.url, self.ip_address)


@dataclass(frozen=True, slots=True)
class ClusterState:
    """All replicas at one moment, sorted by id."""

    replicas: tuple[Replica, ...]
    # Addresses that were named, but gave no answer, and are no known member's.
    strays: tuple[Replica, ...] = ()

    @property
    def is_complete(self) -> bool:
        """True if every replica gave an answer."""
        return all(one.status is not None for one in self.replicas)

    @property
    def statuses(self) -> list[ReplicaStatus]:
        """The answers of the replicas that gave one."""
        return [one.status for one in self.replicas if one.status is not None]

    @property
    def leader(self) -> str | None:
        """The leader of the newest term in which any replica hears one."""
        heard = [status for status in self.statuses if status.hears_leader]
        return max(heard, key=lambda status: status.term).leader if heard else None

    @property
    def views(self) -> list[tuple[ReplicaStatus, Member]]:
        """Each replica that answered, paired with each member as it sees that one."""
        return [(status, one) for status in self.statuses for one in status.members]

    @property
    def seen_by_leader(self) -> list[Member]:
        """The members as the leader sees them; empty if no leader has answered."""
        leader = self.leader
        return [member for status, member in self.views if status.node_id == leader]


# -- the state of all


def cluster_state(
    urls: list[str], *, timeout_s: float = EACH_TIMEOUT_S
) -> ClusterState:
    """Ask these replicas, and all members that any of them names.

    If only the replica of this machine is named and does not answer, its settings say
    where the others are. Raises Unavailable if no replica answers.
    """
    token = authorization_for(urls)

    def ask_one(place: Place) -> Replica:
        return replica_at(place, token, timeout_s=timeout_s)

    def ask_other(place: Place) -> Replica:
        before = None if place.ip_address else asked.get(place.url)
        return before or ask_one(place)

    with ThreadPoolExecutor(MAX_REPLICAS) as pool:
        asked = dict(zip(urls, pool.map(ask_one, map(Place, urls)), strict=True))
        found = {r.node_id: r for r in asked.values() if r.status is not None}
        peers = [] if found else _peers_of_own(urls)
        if peers:
            token = authorization_for([*urls, *peers])
            asked |= zip(peers, pool.map(ask_one, map(Place, peers)), strict=True)
            found = {r.node_id: r for r in asked.values() if r.status is not None}
        if not found:
            tried: list[dict[str, object]] = [
                {"url": r.url, "detail": r.reason}
                | ({"problem": {"code": "not_asked"}} if r.missing_setting else {})
                for r in asked.values()
            ]
            raise no_answer(urls, tried)
        # A replica that has just started may not know yet where the others are. So ask
        # again while answers name new members or addresses.
        while True:
            members = _members_of(found.values())
            others = [
                one
                for one in members
                if one.node_id not in found or (one.http and not found[one.node_id].url)
            ]
            if not others:
                break
            token = authorization_for([*urls, *(one.http for one in members)])
            answers = pool.map(lambda one: _ask_member(one, ask_other), others)
            for member, answer in zip(others, answers, strict=True):
                found[member.node_id] = answer
    if peers:  # Our own replica may be none of the members.
        own_id = own_replica.settings().cluster.node_id
        found.setdefault(own_id, replace(asked[urls[0]], node_id=own_id))
    advertised = {_known_url(m.http) for m in _members_of(found.values())}
    known = advertised | {one.url for one in found.values()}
    strays = [r for r in asked.values() if r.status is None and r.url not in known]
    replicas = [*found.values(), *_namesakes(found, asked.values())]
    replicas.sort(key=lambda one: one.node_id)
    return ClusterState(tuple(replicas), tuple(strays))


def _namesakes(
    found: Mapping[str, Replica], asked: Iterable[Replica]
) -> Iterator[Replica]:
    """Return replicas of other clusters that have the id of one in ``found``.

    Replicas that run alone are all called `registry`. Several of them, on machines
    that were to be one cluster, must not be taken for one replica.
    """
    told = {one.status.cluster_id for one in found.values() if one.status}
    for one in asked:
        if one.status and one.status.cluster_id not in {*told, ""}:
            told.add(one.status.cluster_id)
            yield one


def _peers_of_own(urls: list[str]) -> list[str]:
    """Return where the peers of this machine's replica probably serve HTTP.

    It is the port of our own replica. Empty if another replica was named.
    """
    own = own_replica.settings()
    if not all(own_replica.is_own(own, url) for url in urls):
        return []
    peers = own.cluster.peers.items()
    others = [at.host for node_id, at in peers if node_id != own.cluster.node_id]
    return [_url_like_own(own, host) for host in dict.fromkeys(others[:MAX_REPLICAS])]


def peers_with_data() -> dict[str, str]:
    """Return the clusters of the other replicas in this machine's settings, by id.

    Only of those that answer, and have a cluster.
    """
    urls = _peers_of_own([DEFAULT_URL])
    token = authorization_for(urls)

    def ask_one(url: str) -> ReplicaStatus | None:
        return replica_at(Place(url), token, timeout_s=EACH_TIMEOUT_S).status

    with ThreadPoolExecutor(MAX_REPLICAS) as pool:
        found = [one for one in pool.map(ask_one, urls) if one is not None]
    return {one.node_id: one.cluster_id for one in found if one.cluster_id}


def _members_of(replicas: Iterable[Replica]) -> list[Member]:
    """Return all members that these replicas name, with their addresses."""
    known: dict[str, Member] = {}
    for replica in replicas:
        for member in replica.status.members if replica.status else ():
            before = known.get(member.node_id) or Member(member.node_id)
            known[member.node_id] = Member(
                member.node_id,
                before.http or _known_url(member.http),
                raft=before.raft or member.raft,
                ip_address=before.ip_address or member.ip_address,
            )
    return [known[node_id] for node_id in sorted(known)[:MAX_REPLICAS]]


# -- any other question to all


def ask_members(
    urls: list[str], path: str
) -> tuple[dict[str, dict[str, object]], dict[str, str]]:
    """Ask every member of the cluster; return the answers, and the reasons of others.

    Both are by node id. Raises Unavailable if no replica names the members.
    """
    members = member_places(urls)
    token = authorization_for([*urls, *(place.url for place in members.values())])

    def ask_one(place: Place) -> dict[str, object] | str:
        if not place.url:
            return "its address is not known"
        try:
            status, content, _ = _get(place, path, token, EACH_TIMEOUT_S)
        except FAILURES as error:
            return reason(error)
        answer = Answer.of(status, content)
        if status == HTTPStatus.OK and isinstance(answer.body, dict):
            return answer.body
        return answer.problem()

    with ThreadPoolExecutor(MAX_REPLICAS) as pool:
        results = dict(zip(members, pool.map(ask_one, members.values()), strict=True))
    answers = {n: r for n, r in results.items() if isinstance(r, dict)}
    return answers, {n: r for n, r in results.items() if isinstance(r, str)}


def ask_answering(
    state: ClusterState, named: Iterable[str], path: str
) -> dict[str, Answer]:
    """Ask the replicas that have told their state; return the answers by node id.

    Replicas that refuse or do not know this path are left out.
    """
    token = authorization_for([*named, *(one.url for one in state.replicas)])
    answering = [one for one in state.replicas if one.url and one.status is not None]

    def ask_one(replica: Replica) -> Answer | None:
        try:
            status, content, _ = _get(replica.place, path, token, EACH_TIMEOUT_S)
        except FAILURES:
            return None
        return Answer.of(status, content) if status == HTTPStatus.OK else None

    with ThreadPoolExecutor(MAX_REPLICAS) as pool:
        answers = zip(answering, pool.map(ask_one, answering), strict=True)
        return {one.node_id: answer for one, answer in answers if answer is not None}


def member_places(urls: list[str]) -> dict[str, Place]:
    """Return by node id where each member can be asked from here."""
    cluster = ask(urls, "GET", "/cluster", has="members")
    members = [
        Member(
            str(member.get("node_id")),
            _known_url(member.get("http")),
            raft=str(member.get("raft") or ""),
            ip_address=str(member.get("ip_address") or ""),
        )
        for member in cluster.items("members")[:MAX_REPLICAS]
    ]
    token = authorization_for([*urls, *(one.http for one in members)])

    def place_of(member: Member) -> Place:
        if urls == [DEFAULT_URL] and member.node_id == cluster.field("node_id"):
            # The replica on this machine, perhaps by its socket.
            return Place(DEFAULT_URL)
        if not _second_url(member):
            return member.place
        return _ask_member(
            member, lambda place: replica_at(place, token, timeout_s=EACH_TIMEOUT_S)
        ).place

    with ThreadPoolExecutor(MAX_REPLICAS) as pool:
        found = pool.map(place_of, members)
        return {one.node_id: place for one, place in zip(members, found, strict=True)}


def metrics_of(
    place: Place, names: Iterable[str], token: Authorization
) -> dict[str, float] | str:
    """Read these metrics of a replica, summed over labels, or say why it shows none."""
    try:
        status, content, _ = _get(place, "/metrics", token, EACH_TIMEOUT_S)
    except FAILURES as error:
        return reason(error)
    if status != HTTPStatus.OK:
        return Answer.of(status, content).problem()
    if b"registry_" not in content:  # Every replica has many such metrics.
        return NO_REGISTRY
    return sums(content.decode("utf-8", "replace"), frozenset(names))


def sums(text: str, names: frozenset[str]) -> dict[str, float]:
    """Sum up these metrics of a text in Prometheus' format over their labels."""
    found: dict[str, float] = {}
    for line in text.splitlines():
        name = line.partition(" ")[0].partition("{")[0]
        if name in names:
            found[name] = found.get(name, 0.0) + float(line.rpartition(" ")[2])
    return found


# -- one replica


def replica_at(place: Place, token: Authorization, *, timeout_s: float) -> Replica:
    """Ask one replica for its status; its id is empty if it does not answer."""
    url = place.url
    if not url:
        return Replica("", "", None, "its address is not known")
    began_s, at_s = time.monotonic(), time.time()
    try:
        status, content, ip_address = _get(place, "/cluster", token, timeout_s)
        if status != HTTPStatus.OK:
            return _refused(url, Answer.of(status, content), token)
        found = _STATUS.decode(content)
    except SSLCertVerificationError as error:
        is_ours = error.verify_code in (*UNKNOWN_AUTHORITY, NO_KEY_USAGE)
        return Replica("", url, None, reason(error), CA_SETTING if is_ours else "")
    except FAILURES as error:
        if may_need_certificate(error, url):
            return Replica("", url, None, reason(error, url), CERTIFICATE_SETTING)
        return Replica("", url, None, reason(error))
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return Replica("", url, None, NO_REGISTRY)
    half_s = (time.monotonic() - began_s) / 2
    ahead_s = 0.0 if found.time_ms is None else found.time_ms / 1000 - at_s - half_s
    return Replica(
        found.node_id,
        url,
        found,
        clock_ahead_s=ahead_s,
        clock_error_s=half_s,
        ip_address=ip_address,
    )


def _refused(url: str, answer: Answer, token: Authorization) -> Replica:
    if answer.field("code") not in TOKEN_CODES:
        return Replica("", url, None, answer.problem())
    if token.is_withheld_from(url):
        return Replica("", url, None, TOKEN_WITHHELD, URL_SETTING)
    return Replica("", url, None, answer.problem(), FILE_SETTING)


def _ask_member(member: Member, ask_one: Callable[[Place], Replica]) -> Replica:
    """Ask a member at its address, or else where the other replicas reach it.

    A replica in a container can have the address of a port that is published to its
    host. From other containers, that address leads elsewhere.
    """
    first = _as_member(member.node_id, ask_one(member.place))
    second_url = _second_url(member)
    if first.status or not second_url:
        return first
    second = _as_member(member.node_id, ask_one(Place(second_url)))
    # Only if its host is known here, its silence says more than that of our own ports.
    is_known = not second.reason.startswith(UNKNOWN_HOST)
    is_better = is_known and (not first.url or first.reason == NOT_LISTENING)
    return second if second.status or is_better else first


def _as_member(node_id: str, answer: Replica) -> Replica:
    if answer.status is None or answer.node_id == node_id:
        return replace(answer, node_id=node_id)
    return Replica(node_id, answer.url, None, f"{answer.node_id} answers there")


def _second_url(member: Member) -> str:
    """Return the URL of its host as the replicas know it.

    Empty if its own URL is valid elsewhere, too, or if that host is this machine.
    """
    own, url = own_replica.settings(), urlsplit(member.http)
    # A replica that was not let in knows the others by its settings, as we do.
    raft = split_host_port(member.raft) or own.cluster.peers.get(member.node_id)
    if not raft or is_loopback(raft[0]) or not is_loopback(url.hostname or "localhost"):
        return ""
    return _url_like_own(own, raft[0].strip("[]"), url.scheme)


def _url_like_own(own: Config, host: str, scheme: str = "") -> str:
    scheme = scheme or ("https" if own.tls.cert_file else "http")
    return f"{scheme}://{host_port(host, own.bind_address.port)}"


def _known_url(told: object) -> str:
    """Return the HTTP address of a member; empty if it is none."""
    try:
        return parse_advertise(told)
    except ValueError:
        return ""


def _get(
    place: Place, path: str, token: Authorization, timeout_s: float
) -> tuple[int, bytes, str]:
    """Ask by the URL; if that gets no answer, at the IP address.

    Returns the status, the content, and the IP address if that was needed. Both
    attempts share the time. Raises one of FAILURES.
    """
    url, ip_address = place
    give_up_at_s = time.monotonic() + timeout_s
    try:
        status, content = request(
            url,
            "GET",
            path,
            token=token,
            timeout_s=timeout_s,
            connect_timeout_s=timeout_s / 3 if ip_address else CONNECT_TIMEOUT_S,
        )
        return status, content, ""
    except OSError as error:
        left_s = give_up_at_s - time.monotonic()
        if not ip_address or isinstance(error, SSLError) or left_s <= 0:
            raise
        with suppress(*FAILURES):
            status, content = request(
                url, "GET", path, token=token, timeout_s=left_s, ip_address=ip_address
            )
            return status, content, ip_address
        raise
