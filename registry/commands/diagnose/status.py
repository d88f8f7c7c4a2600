"""`registry status`: shows the leader and each member's progress, once or live."""

import json
import time
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace

import click
from rich.console import Group, RenderableType
from rich.text import Text

from registry.commands.arguments.login_files import to_copy
from registry.commands.asking.all_replicas import (
    ClusterState,
    cluster_state,
    connection_to,
    metrics_of,
)
from registry.commands.asking.replicas import (
    ask,
    authorization_for,
    parse_urls,
    target_options,
)
from registry.commands.diagnose.doctor.command import NOTES, findings_of
from registry.commands.diagnose.doctor.services import current_urls
from registry.commands.failures import CommandFailed, Unavailable
from registry.commands.look.states import NO_HEADLINE, Headline, Headlines
from registry.commands.printing.live_view import Frame, show, whole_table
from registry.commands.printing.output import (
    is_terminal,
    plain,
    print_json,
    print_table,
    say,
)
from registry.commands.printing.waiting import end_notices
from registry.support.wording.phrases import age
from registry.wire.cluster import LEADER_SILENT, Cluster, Member, ReadReplica

COLUMNS = ("member", "role", "http", "connected", "index", "lag", "contact")
READER_COLUMNS = (
    "read replica", "feeder", "http", "connected", "index", "lag", "version",
)  # fmt: skip
WATCH_COLUMNS = (
    "member", "role", "index", "lag", "sync p99", "requests/s", "writes/s", "disk free",
)  # fmt: skip
REQUESTS = "registry_requests_total"
WRITES = "registry_raft_commands_total"
REFRESH_S = 1.0
GIB = 2**30


@click.command()
@click.option("--watch", is_flag=True, help="Show all replicas live, until ctrl-C.")
@target_options
def status(url: str, output: str, *, watch: bool) -> None:
    """Show the cluster as one replica sees it.

    The exit code is 1 if this replica has no contact with a leader, or has not caught
    up.

    \b
    Examples:
      registry status
      registry status --watch
    """
    if watch:
        as_json = output == "json"
        try:
            show(_moments(parse_urls(url), as_json=as_json), as_lines=as_json)
        except KeyboardInterrupt:
            return
    answer = ask(parse_urls(url), "GET", "/cluster", has="node_id")
    cluster = answer.read(Cluster)
    if output == "json":
        print_json(answer.body)
    else:
        say(*summary_lines(cluster))
        print_table(COLUMNS, [member_row(one, cluster) for one in cluster.members])
        if cluster.read_replicas:
            print_table(READER_COLUMNS, list(map(_reader_row, cluster.read_replicas)))
    if cluster.is_read_replica and not cluster.feeder:
        raise _without_leader("this read replica has no feeder", "no_feeder")
    if not cluster.leader:
        raise _without_leader("there is no leader now", "no_leader")
    if not cluster.hears_leader:
        heard = age(cluster.contact_age_ms) or "long ago"
        detail = f"this replica last heard the leader {heard}, so there may be none"
        raise _without_leader(detail, LEADER_SILENT)
    if not cluster.caught_up:
        raise CommandFailed("this replica has not caught up yet", code="not_caught_up")
    if output != "json" and (line := Headlines(REFRESH_S).ask(parse_urls(url))).text:
        say(f"{line.text}; see `registry services`", err=True, colour=line.colour)


def _without_leader(detail: str, code: str) -> CommandFailed:
    message = f"{detail}; {to_copy('doctor')} says why"
    return CommandFailed(message, {"detail": detail, "code": code})


# -- a single report


def summary_lines(cluster: Cluster) -> list[str]:
    """Summarize the response to ``GET /cluster`` in a line or two."""
    lines = [
        f"cluster {plain(cluster.cluster_id)}, epoch {plain(cluster.epoch)},"
        f" term {plain(cluster.term)}, leader {plain(cluster.leader)},"
        f" index {plain(cluster.index)}; as seen by {plain(cluster.node_id)}"
    ]
    if cluster.is_read_replica:
        lines[0] += f", a read replica fed by {plain(cluster.feeder or 'no member')}"
    if cluster.degraded:
        lines.append(f"degraded: {plain(cluster.degraded)}")
    if cluster.waiting_for:
        lines.append(f"waiting for {plain(cluster.waiting_for)}")
    return lines


def member_row(member: Member, cluster: Cluster) -> tuple[object, ...]:
    """Make the row of a member, without values that are out of date."""
    node_id, connected = member.node_id, connection_to(member)
    role: object = None
    if node_id == cluster.node_id:
        role = cluster.role
    elif connected is True:
        role = "leader" if node_id == cluster.leader else "follower"
    # Without recent contact to a member, its index is stale, so show no lag.
    lag = member.lag if connected is True else None
    heard = age(member.contact_age_ms)
    return node_id, role, member.http, connected, member.index, lag, heard


def _reader_row(one: ReadReplica) -> tuple[object, ...]:
    connected = connection_to(one)
    lag = one.lag if connected is True else None
    return one.node_id, one.feeder, one.http, connected, one.index, lag, one.version


# -- the live view (--watch)


@dataclass(frozen=True, slots=True)
class Moment:
    """All replicas at one moment. ``before`` is the previous moment, used for rates."""

    at_s: float
    state: ClusterState
    # The metrics of the replicas that responded, by node id.
    metrics: Mapping[str, Mapping[str, float]] = field(default_factory=dict)
    before: Moment | None = None
    as_json: bool = False
    services: Headline = NO_HEADLINE

    def screen(self, width: int, height: int) -> RenderableType:
        """Draw the table, and below it what the doctor finds."""
        rows = [tuple(row.values()) for row in self.rows()]
        # If no replica responds, show no findings: the problem may be on our side.
        found = findings_of(self.state) if self.state.all_statuses else []
        problems = [f for f in found if f.code not in NOTES]
        style = "green" if self.state.leader and not problems else "yellow"
        return Group(
            Text(self.headline(), style=style),
            *([Text(*self.services)] if self.services.text else []),
            whole_table(WATCH_COLUMNS, rows, width),
            *(Text(f"- {plain(one.text)}", style="yellow") for one in problems),
            Text("ctrl-C ends this", style="dim"),
        )

    def lines(self) -> Iterable[str]:
        """Return a line per replica, or one JSON document."""
        clock = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        if self.as_json:
            return [json.dumps({"at": clock, "replicas": self.rows()})]
        return [" ".join((clock, *_words(row))) for row in self.rows()]

    def headline(self) -> str:
        """Name the leader, and count the replicas that respond."""
        state = self.state
        if not state.all_statuses:
            none = f"none of {len(state.replicas)} replicas answers here"
            return f"{none}, so the leader is unknown"
        leader = "there is no leader"
        if state.leader:
            term = max(status.term for status in state.all_statuses)
            leader = f"{plain(state.leader)} leads in term {term}"
        answered = f"{len(state.statuses)} of {len(state.replicas)}"
        return f"{leader}, {answered} replicas answer"

    def rows(self) -> list[dict[str, object]]:
        """Return a dict of column values for each replica. None means unknown."""
        lags = {member.node_id: member.lag for member in self.state.seen_by_leader}
        named = (r for s in self.state.all_statuses[::-1] for r in s.read_replicas)
        lags |= {one.node_id: one.lag for one in named}
        found = []
        for replica in (*self.state.replicas, *self.state.readers):
            status = replica.status
            silent = "not asked" if replica.missing_setting else "no answer"
            values: tuple[object, ...] = (replica.node_id, silent, *[None] * 6)
            if status is not None:
                free_bytes, sync_ms = status.disk_free_bytes, status.sync_p99_ms
                role: str = status.role
                if status.is_read_replica:
                    role = "read replica" if status.feeder else "no feeder"
                    free_bytes = None
                values = (
                    replica.node_id,
                    role if status.caught_up else "catching up",
                    status.index,
                    lags.get(replica.node_id),
                    None if sync_ms is None else f"{sync_ms:.1f} ms",
                    self._per_second(replica.node_id, REQUESTS),
                    self._per_second(replica.node_id, WRITES),
                    None if free_bytes is None else f"{free_bytes / GIB:.1f} GiB",
                )
            found.append(dict(zip(WATCH_COLUMNS, values, strict=True)))
        return found

    def _per_second(self, node_id: str, name: str) -> int | None:
        """Return the rate of a counter, or None if it is unknown.

        The rate is also unknown if the counter has decreased, as it does after a
        restart.
        """
        if self.before is None or self.at_s <= self.before.at_s:
            return None
        new = self.metrics.get(node_id, {}).get(name)
        old = self.before.metrics.get(node_id, {}).get(name)
        if new is None or old is None or new < old:
            return None
        return round((new - old) / (self.at_s - self.before.at_s))


def _words(row: dict[str, object]) -> list[str]:
    (_, member), (_, role), *others = row.items()
    pairs = (
        f"{name.replace(' ', '_')}={plain(value).replace(' ', '')}"
        for name, value in others
        if value is not None
    )
    return [plain(member), plain(role).replace(" ", "_"), *pairs]


def _moments(urls: list[str], *, as_json: bool) -> Iterator[Frame]:
    """Poll the cluster every second. Raises Unavailable if the first poll fails."""
    now = _moment(urls)
    end_notices()
    # From now on ask all members, because the replica that --url names may stop. If
    # there are read replicas, also keep the addresses from --url, in case we cannot
    # reach the members.
    kept = urls if now.state.readers else []
    urls = [*kept, *(r.url for r in now.state.replicas if r.url and r.url not in kept)]
    headlines, is_shown = Headlines(REFRESH_S), is_terminal() and not as_json
    while True:
        current = current_urls(now.state, urls)[:1] if is_shown else []
        yield replace(now, as_json=as_json, services=headlines.ask(current))
        time.sleep(max(0.0, now.at_s + REFRESH_S - time.monotonic()))
        # Clear ``before`` in the ``Moment`` that we keep. Otherwise the chain of all
        # earlier moments would stay in memory.
        before = replace(now, before=None)
        try:
            now = replace(_moment(urls), before=before)
        except Unavailable as error:
            silent = (
                replace(one, status=None, reason=str(error))
                for one in before.state.replicas
            )
            now = Moment(time.monotonic(), ClusterState(tuple(silent)))


def _moment(urls: list[str]) -> Moment:
    # Use a short timeout, so that a replica that hangs does not delay showing the other
    # replicas.
    state = cluster_state(urls, timeout_s=REFRESH_S)
    metrics, _ = metrics_of(
        state.answering, (REQUESTS, WRITES), authorization_for(urls)
    )
    return Moment(time.monotonic(), state, metrics)
