"""Sends the same request to every replica in parallel, for the command line."""

import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from http import HTTPStatus
from http.client import HTTPResponse
from ssl import SSLCertVerificationError, SSLError
from typing import NamedTuple
from urllib.parse import urlsplit

import msgspec
from msgspec import UNSET

from registry.client.asking.addresses import DEFAULT_URL, MAX_REPLICAS, URL_SETTING
from registry.client.asking.plain_http import CONNECT_TIMEOUT_S, FAILURES, read_answer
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
from registry.commands.asking import own_replica
from registry.commands.asking.answer import TOKEN_CODES, JsonAnswer
from registry.commands.asking.older_sentences import add_codes
from registry.commands.asking.replicas import (
    TOKEN_WITHHELD,
    ask,
    authorization_for,
    no_answer,
    request,
)
from registry.commands.failures import Silence, Unavailable, silence_of
from registry.commands.printing.waiting import Cause, waiting_for
from registry.config.parsers import parse_advertise
from registry.config.settings import Config
from registry.diagnosis.replica_rules import is_heard
from registry.support.names.addresses import host_port, is_loopback, split_host_port
from registry.support.wording.enumerations import listed
from registry.wire.cluster import Cluster, Member, ReadReplica

# If this setting is given, a command that runs on a replica's machine uses that
# replica's certificate.
CERTIFICATE_SETTING = "SERVICE_REGISTRY_TLS_CERT_FILE"
# The timeout for each replica. It is short, so that a replica that hangs does not hold
# up the command for long.
EACH_TIMEOUT_S = 3.0
# The maximum number of requests that we send through a load balancer in order to reach
# a particular member.
MAX_BALANCED_TRIES = 30
NODE_HEADER = "X-Registry-Node"
NO_REGISTRY = "it is not a service registry"
NO_ADDRESS = "its address is not known"
# A response to `GET /cluster` must have these fields. Without them, `registry doctor`
# would misjudge the replica.
JUDGED_FIELDS = ("node_id", "role", "term", "index", "leader")


# -- what is known of a replica


class Place(NamedTuple):
    """The addresses at which to reach a member."""

    # Empty if the member's URL is not known.
    url: str
    # The member's IP address as a peer sees it. We try it if the URL fails: DNS answers
    # are cached, so the URL's host name can point to an old address for a while.
    ip_address: str = ""
    # True if only ``ip_address`` has worked, so later requests skip the host name.
    is_name_outdated: bool = False
    # The addresses to try if the addresses above fail.
    fallback: Place | None = None


def _place_of(member: Member) -> Place:
    """Return a member's addresses. A loopback URL needs no IP address as fallback."""
    is_local = is_loopback(urlsplit(member.http).hostname or "localhost")
    return Place(member.http, "" if is_local else member.ip_address)


def connection_to(member: Member) -> bool | str:
    """Return whether a member is connected.

    Return "silent" for a member that is connected, but sends nothing.
    """
    return member.connected and (is_heard(True, member.contact_age_ms) or "silent")


@dataclass(frozen=True, slots=True)
class Replica:
    """One member or read replica, with its status if it responded."""

    node_id: str
    # The URL that we tried; empty if the replica's address is not known.
    url: str
    status: Cluster | None
    # Why there is no status.
    reason: str = ""
    # If the replica runs but refuses our request: the name of the setting that the user
    # must set to get access.
    missing_setting: str = ""
    # How far the replica's clock is ahead of ours, and the margin of error of that
    # measurement.
    clock_ahead_s: float = 0.0
    clock_error_s: float = 0.0
    # The IP address at which the replica responded, if connecting by URL failed.
    ip_address: str = ""

    @property
    def place(self) -> Place:
        """Where to ask this replica again."""
        return Place(self.url, self.ip_address, is_name_outdated=bool(self.ip_address))


@dataclass(frozen=True, slots=True)
class ClusterState:
    """All replicas at one moment, sorted by id."""

    # The members.
    replicas: tuple[Replica, ...]
    # Addresses in --url that did not respond, and belong to no known member.
    strays: tuple[Replica, ...] = ()
    # The read replicas that are connected, or that responded at an address in --url.
    readers: tuple[Replica, ...] = ()

    @property
    def is_complete(self) -> bool:
        """True if every member responded."""
        return all(one.status is not None for one in self.replicas)

    @property
    def statuses(self) -> list[Cluster]:
        """The statuses of the members that responded."""
        return [one.status for one in self.replicas if one.status is not None]

    @property
    def all_statuses(self) -> list[Cluster]:
        """The statuses of the members, followed by those of the read replicas."""
        return [*self.statuses, *(one.status for one in self.readers if one.status)]

    @property
    def witnesses(self) -> list[Cluster]:
        """The members' statuses, or the read replicas' if no member responded."""
        return self.statuses or self.all_statuses

    @property
    def leader(self) -> str | None:
        """The leader that the replicas are in contact with.

        If they name different leaders, we believe the replica with the highest Raft
        term.
        """
        heard = [status for status in self.all_statuses if status.hears_leader]
        return max(heard, key=lambda status: status.term).leader if heard else None

    @property
    def answering(self) -> dict[str, Place]:
        """The addresses of the members and read replicas that responded, by node id."""
        return {r.node_id: r.place for r in (*self.replicas, *self.readers) if r.status}

    @property
    def views(self) -> list[tuple[Cluster, Member]]:
        """What each replica reports about each member.

        In each pair, the first item is the status of a reporting replica (one of
        ``witnesses``). The second item is one member, as that replica sees it.
        """
        return [(status, one) for status in self.witnesses for one in status.members]

    @property
    def seen_by_leader(self) -> list[Member]:
        """The members as the leader sees them; empty if no leader has responded."""
        leader = self.leader
        return [member for status, member in self.views if status.node_id == leader]


# -- the state of the whole cluster


def cluster_state(
    urls: list[str], *, timeout_s: float = EACH_TIMEOUT_S
) -> ClusterState:
    """Ask these replicas, and all members and read replicas that any of them names.

    If ``urls`` names only the local replica and that replica does not respond, the
    other replicas' addresses come from the local settings. Raises Unavailable if no
    replica responds.
    """
    token = authorization_for(urls)

    asked: dict[str, Replica] = {}

    def ask_once(place: Place) -> Replica:
        before = None if place.ip_address else asked.get(place.url)
        return before or replica_at(place, token, timeout_s=timeout_s)

    asked |= _at_once(ask_once, {url: Place(url) for url in urls})
    peers = [] if any(r.status for r in asked.values()) else _peers_of_own(urls)
    if peers:
        token = authorization_for([*urls, *peers])
        asked |= _at_once(ask_once, {url: Place(url) for url in peers})
    found = {r.node_id: r for r in asked.values() if r.status is not None}
    if not found:
        tried: list[dict[str, object]] = [
            {"url": r.url, "detail": r.reason}
            | ({"problem": {"code": "not_asked"}} if r.missing_setting else {})
            for r in asked.values()
        ]
        raise no_answer(urls, tried)
    # A replica that has just started may not know the others' addresses yet. So repeat
    # while the responses reveal new members or addresses.
    while True:
        members = _members_of(found.values())
        others = {
            one.node_id: one
            for one in members
            if one.node_id not in found or (one.http and not found[one.node_id].url)
        }
        if not others:
            break
        token = authorization_for([*urls, *(one.http for one in members)])
        found |= _at_once(lambda one: _ask_member(one, ask_once), others)
    if peers:  # List the local replica even if the others do not know it as a member.
        own_id = own_replica.settings().cluster.node_id
        found.setdefault(own_id, replace(asked[urls[0]], node_id=own_id))
    advertised = {_known_url(m.http) for m in _members_of(found.values())}
    known = advertised | {one.url for one in found.values()}
    strays = [r for r in asked.values() if r.status is None and r.url not in known]
    everyone = [*found.values(), *_same_id_in_other_clusters(found, asked.values())]
    everyone.sort(key=lambda one: one.node_id)
    replicas = [r for r in everyone if not (r.status and r.status.is_read_replica)]
    readers = _ask_readers(everyone, urls, timeout_s)
    strays = [one for one in strays if all(one.url != r.url for r in readers)]
    return ClusterState(tuple(replicas), tuple(strays), readers)


def _ask_readers(
    asked: list[Replica], urls: list[str], timeout_s: float = EACH_TIMEOUT_S
) -> tuple[Replica, ...]:
    """Query the read replicas that are in ``asked``, or connected to a replica in it.

    All read replicas may advertise the same URL, that of a load balancer. So we try
    three addresses in turn: the read replica's IP address as a member sees it, its
    advertised URL, and a URL at which some read replica has already responded.
    """
    given = {r.node_id: r for r in asked if r.status and r.status.is_read_replica}
    # Sort the members' statuses last, so that their entries overwrite the others. Only
    # members know the IP addresses of the read replicas.
    statuses = sorted(
        (r.status for r in asked if r.status), key=lambda s: not s.is_read_replica
    )
    heard = {
        one.node_id: one
        for status in statuses
        for one in status.read_replicas
        if connection_to(one) is True
    }
    token = authorization_for([*urls, *(_known_url(r.http) for r in heard.values())])
    shared = [Place(one.url) for one in given.values()][:1]

    def ask_one(reader: ReadReplica) -> Replica:
        name, url, ip = reader.node_id, _known_url(reader.http), reader.ip_address
        direct = [Place(url, ip, is_name_outdated=True)] if ip else []
        failures = {}
        for place in dict.fromkeys([*direct, Place(url), *shared]):
            one = _as_member(name, replica_at(place, token, name, timeout_s=timeout_s))
            if one.status:
                return one
            failures[place] = one
        return given.get(name, failures[Place(url)])

    found = given | _at_once(ask_one, heard)
    return tuple(found[name] for name in sorted(found))


def _same_id_in_other_clusters(
    found: Mapping[str, Replica], asked: Iterable[Replica]
) -> Iterator[Replica]:
    """Yield replicas that have an id from ``found``, but belong to another cluster.

    Standalone replicas are all called `registry`. If machines were meant to form one
    cluster but each runs standalone, they must not be mistaken for a single replica.
    """
    reported = {one.status.cluster_id for one in found.values() if one.status}
    for one in asked:
        if one.status and one.status.cluster_id not in {*reported, ""}:
            reported.add(one.status.cluster_id)
            yield one


def _peers_of_own(urls: list[str]) -> list[str]:
    """Return the likely HTTP URLs of the local replica's peers.

    We assume that the peers use the same port as the local replica. The list is empty
    if --url names a different replica.
    """
    own = own_replica.settings()
    if not all(own_replica.is_own(own, url) for url in urls):
        return []
    peers = own.cluster.peers.items()
    others = [at.host for node_id, at in peers if node_id != own.cluster.node_id]
    return [_url_like_own(own, host) for host in dict.fromkeys(others[:MAX_REPLICAS])]


def peers_with_data() -> dict[str, str]:
    """Return the cluster id of each peer in this machine's settings, by node id.

    Peers that do not respond, or have no cluster yet, are left out.
    """
    urls = _peers_of_own([DEFAULT_URL])
    ask_one = partial(replica_at, token=authorization_for(urls))
    found = _at_once(ask_one, {url: Place(url) for url in urls}).values()
    statuses = (r.status for r in found if r.status)
    return {one.node_id: one.cluster_id for one in statuses if one.cluster_id}


def _members_of(replicas: Iterable[Replica]) -> list[Member]:
    """Return all members that these replicas name, with their addresses."""
    known: dict[str, Member] = {}
    for replica in replicas:
        for member in replica.status.members if replica.status else ():
            before = known.get(member.node_id, member)
            known[member.node_id] = msgspec.structs.replace(
                member,
                http=_known_url(before.http) or _known_url(member.http),
                raft=before.raft or member.raft,
                ip_address=before.ip_address or member.ip_address,
            )
    return [known[node_id] for node_id in sorted(known)[:MAX_REPLICAS]]


# -- other requests to all replicas


def member_places(urls: list[str]) -> tuple[dict[str, Place], Authorization]:
    """Return the addresses of all replicas by node id, and the token to send them.

    A member that responds at one of the user's ``urls`` is asked there first: from
    another network, the address that it advertises may lead nowhere. Raises Unavailable
    if no replica names the members.
    """
    answer = ask(urls, "GET", "/cluster", has="members")
    cluster = answer.read(Cluster)
    members = cluster.members[:MAX_REPLICAS]
    for member in members:
        member.http = _known_url(member.http)
    advertised = [one.http for one in members]
    token = authorization_for([*urls, *advertised])
    unknown = {url: Place(url) for url in urls if url not in (answer.url, *advertised)}
    given = {
        one.node_id: one.url
        for one in _at_once(partial(replica_at, token=token), unknown).values()
        if one.status and one.status.cluster_id == cluster.cluster_id
    } | {cluster.node_id: answer.url}

    def locate(member: Member) -> Place:
        if (url := given.get(member.node_id, member.http)) != member.http:
            return Place(url, fallback=_place_of(member) if member.http else None)
        if not _second_url(member):
            return _place_of(member)
        return _ask_member(member, partial(replica_at, token=token)).place

    places = _at_once(locate, {one.node_id: one for one in members})
    asked = [Replica(cluster.node_id, answer.url, cluster)]
    if cluster.feeder in places:
        asked.append(replica_at(places[cluster.feeder], token))
    places |= {one.node_id: one.place for one in _ask_readers(asked, urls)}
    return places, authorization_for([*urls, *(at.url for at in places.values())])


def ask_each(
    places: Mapping[str, Place], path: str, token: Authorization
) -> tuple[dict[str, JsonAnswer], dict[str, str]]:
    """Get a JSON object from each replica.

    Returns two dicts, keyed by node id: the responses, and the reason for each missing
    response.
    """

    def read(content: bytes) -> JsonAnswer | str:
        answer = JsonAnswer.of(HTTPStatus.OK, content)
        return answer if isinstance(answer.body, dict) else answer.problem()

    return _read_each(places, path, token, read)


def metrics_of(
    places: Mapping[str, Place], names: Iterable[str], token: Authorization
) -> tuple[dict[str, dict[str, float]], dict[str, str]]:
    """Like `ask_each`, but fetch the named metrics, each summed over its labels."""

    def read(content: bytes) -> dict[str, float] | str:
        if b"registry_" not in content:  # Every replica has metrics with this prefix.
            return NO_REGISTRY
        return sums(content.decode("utf-8", "replace"), frozenset(names))

    return _read_each(places, "/metrics", token, read)


def with_addresses(
    reasons: Mapping[str, str], places: Mapping[str, Place]
) -> dict[str, str]:
    """Append "(tried URL)" to the reason why each replica's request failed.

    A reason stays unchanged if the replica's URL is unknown, or if we reached the
    replica and it refused our request.
    """
    return dict(reasons) | {
        node_id: f"{text} (tried {places[node_id].url})"
        for node_id, text in reasons.items()
        if places[node_id].url and silence_of([text]) is not Silence.REFUSED
    }


def _read_each[T](
    places: Mapping[str, Place],
    path: str,
    token: Authorization,
    read: Callable[[bytes], T | str],
) -> tuple[dict[str, T], dict[str, str]]:
    """GET a path from each replica.

    ``read`` parses a body, or returns an error text.
    """

    def ask_at(node_id: str, place: Place) -> T | str:
        if not place.url:
            return NO_ADDRESS
        try:
            found = _get_from(node_id, place, path, token)
        except FAILURES as error:
            return reason(error)
        if found.is_from_other(node_id):
            return f"{found.node_id} answers there"
        if found.status != HTTPStatus.OK:
            return JsonAnswer.of(found.status, found.content).problem()
        return read(found.content)

    def ask_one(node_id: str) -> T | str:
        place = places[node_id]
        first = ask_at(node_id, place)
        if not (isinstance(first, str) and place.fallback):
            return first
        second = ask_at(node_id, place.fallback)
        return first if isinstance(second, str) else second

    results = _at_once(ask_one, {node_id: node_id for node_id in places})
    answers = {n: r for n, r in results.items() if not isinstance(r, str)}
    return answers, {n: r for n, r in results.items() if isinstance(r, str)}


def _at_once[A, T](ask_one: Callable[[A], T], asked: Mapping[str, A]) -> dict[str, T]:
    """Call ``ask_one`` in parallel for each value of ``asked``.

    Return the results under the same dict keys.
    """
    with ThreadPoolExecutor(MAX_REPLICAS) as pool:
        answers = {name: pool.submit(ask_one, one) for name, one in asked.items()}

        def cause() -> Cause:
            late = [name for name, answer in answers.items() if not answer.done()]
            return Cause(f"an answer from {listed(late or list(answers))}")

        with waiting_for(cause):
            return {name: answer.result() for name, answer in answers.items()}


def sums(text: str, names: frozenset[str]) -> dict[str, float]:
    """Parse Prometheus' text format, and sum each named metric over its labels."""
    found: dict[str, float] = {}
    for line in text.splitlines():
        name = line.partition(" ")[0].partition("{")[0]
        if name in names:
            found[name] = found.get(name, 0.0) + float(line.rpartition(" ")[2])
    return found


# -- one replica


def replica_at(
    place: Place,
    token: Authorization,
    node_id: str = "",
    *,
    timeout_s: float = EACH_TIMEOUT_S,
) -> Replica:
    """Ask one replica for its status. The result's id is empty if that fails.

    With ``node_id``, retry while a different replica responds (behind a load balancer).
    """
    url = place.url
    if not url:
        return Replica("", "", None, NO_ADDRESS)
    began_s, at_s = time.monotonic(), time.time()
    try:
        response = _get_from(node_id, place, "/cluster", token, timeout_s)
        answer = JsonAnswer.of(response.status, response.content)
        if response.status != HTTPStatus.OK:
            return _refused(url, answer, token)
        if not all(name in answer.fields() for name in JUDGED_FIELDS):
            return Replica("", url, None, NO_REGISTRY)
        found = answer.read(Cluster)
    except SSLCertVerificationError as error:
        is_ours = error.verify_code in (*UNKNOWN_AUTHORITY, NO_KEY_USAGE)
        return Replica("", url, None, reason(error), CA_SETTING if is_ours else "")
    except FAILURES as error:
        if may_need_certificate(error, url):
            return Replica("", url, None, reason(error, url), CERTIFICATE_SETTING)
        return Replica("", url, None, reason(error))
    except Unavailable:
        return Replica("", url, None, NO_REGISTRY)
    add_codes(found)
    half_s = (time.monotonic() - began_s) / 2
    ahead_s = 0.0 if found.time_ms is UNSET else found.time_ms / 1000 - at_s - half_s
    return Replica(
        found.node_id,
        url,
        found,
        clock_ahead_s=ahead_s,
        clock_error_s=half_s,
        ip_address=response.ip_address,
    )


def _refused(url: str, answer: JsonAnswer, token: Authorization) -> Replica:
    if answer.refusal.code not in TOKEN_CODES:
        return Replica("", url, None, answer.problem())
    if token.is_withheld_from(url):
        return Replica("", url, None, TOKEN_WITHHELD, URL_SETTING)
    return Replica("", url, None, answer.problem(), FILE_SETTING)


def _ask_member(member: Member, ask_one: Callable[[Place], Replica]) -> Replica:
    """Ask a member for its status, at up to two addresses.

    First try the URL that the member advertises. If that fails and is a loopback URL,
    try the host of the member's Raft address.

    The second try is for a replica in a container. Such a replica may advertise a
    loopback address whose port is published on the container's host. From other
    containers, that address does not reach the replica.
    """
    first = _as_member(member.node_id, ask_one(_place_of(member)))
    second_url = _second_url(member)
    if first.status or not second_url:
        return first
    second = _as_member(member.node_id, ask_one(Place(second_url)))
    # If both addresses fail, choose which failure to report. Normally it is the first.
    # But the first failure says little if there was no first address, or if that
    # address led to a closed port of this machine. Then report the second failure,
    # unless the second host name does not even resolve here.
    is_known = not second.reason.startswith(UNKNOWN_HOST)
    is_better = is_known and (not first.url or first.reason == NOT_LISTENING)
    return second if second.status or is_better else first


def _as_member(node_id: str, answer: Replica) -> Replica:
    if answer.status is None or answer.node_id == node_id:
        return replace(answer, node_id=node_id)
    return Replica(node_id, answer.url, None, f"{answer.node_id} answers there")


def _second_url(member: Member) -> str:
    """Return a second URL to try for a member that advertises a loopback URL.

    The second URL uses the host of the member's Raft address. Return "" if the
    advertised URL is not a loopback URL, or if the Raft address is a loopback address,
    too.
    """
    own, url = own_replica.settings(), urlsplit(member.http)
    # The replica that told us about this member may not know the member's Raft address.
    # That happens if the replica's peers refuse it. In that case, take the address from
    # the local settings.
    raft = split_host_port(member.raft) or own.cluster.peers.get(member.node_id)
    if not raft or is_loopback(raft[0]) or not is_loopback(url.hostname or "localhost"):
        return ""
    return _url_like_own(own, raft[0].strip("[]"), url.scheme)


def _url_like_own(own: Config, host: str, scheme: str = "") -> str:
    scheme = scheme or ("https" if own.tls.cert_file else "http")
    return f"{scheme}://{host_port(host, own.bind_address.port)}"


def _known_url(reported: str) -> str:
    """Return the HTTP address of a member; empty if ``reported`` is not valid."""
    try:
        return parse_advertise(reported)
    except ValueError:
        return ""


class _Response(NamedTuple):
    status: int
    content: bytes
    # The replica that sent the response; empty if the header is missing.
    node_id: str
    # The IP address that was used, if connecting by URL failed.
    ip_address: str

    def is_from_other(self, node_id: str) -> bool:
        return bool(node_id) and self.node_id not in ("", node_id)


def _get_from(
    node_id: str,
    place: Place,
    path: str,
    token: Authorization,
    timeout_s: float = EACH_TIMEOUT_S,
) -> _Response:
    """GET a path, and retry while a load balancer routes us to the wrong replica.

    All tries share one timeout. Returns the last response. Raises one of FAILURES.
    """
    left_s, give_up_at_s = timeout_s, time.monotonic() + timeout_s
    for _ in range(MAX_BALANCED_TRIES):
        response = _get(place, path, token, left_s)
        left_s = give_up_at_s - time.monotonic()
        if not response.is_from_other(node_id) or left_s <= 0:
            break
    return response


def _get(place: Place, path: str, token: Authorization, timeout_s: float) -> _Response:
    """GET a path at the replica's URL. If that gets no response, try its IP address.

    Both attempts share one timeout. Raises one of FAILURES.
    """
    ip_address, node_id = place.ip_address, ""

    def read(response: HTTPResponse) -> bytes:
        nonlocal node_id
        node_id = response.getheader(NODE_HEADER, "")
        return read_answer(response)

    def get(timeout_s: float, connect_timeout_s: float, at: str) -> _Response:
        status, content = request(
            place.url, "GET", path,
            token=token, read=read, ip_address=at,
            timeout_s=timeout_s, connect_timeout_s=connect_timeout_s,
        )  # fmt: skip
        return _Response(status, content, node_id, at)

    if place.is_name_outdated:
        return get(timeout_s, CONNECT_TIMEOUT_S, ip_address)
    give_up_at_s = time.monotonic() + timeout_s
    try:
        return get(timeout_s, timeout_s / 3 if ip_address else CONNECT_TIMEOUT_S, "")
    except OSError as error:
        left_s = give_up_at_s - time.monotonic()
        if not ip_address or isinstance(error, SSLError) or left_s <= 0:
            raise
        with suppress(*FAILURES):
            return get(left_s, CONNECT_TIMEOUT_S, ip_address)
        raise
