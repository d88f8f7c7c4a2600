"""`registry member`: list the cluster's replicas, add and remove them."""

import time
from collections.abc import Sequence

import click

from registry.client.asking.addresses import path_of
from registry.commands.arguments.known_names import member_names
from registry.commands.arguments.login_files import to_copy
from registry.commands.arguments.options import Seconds
from registry.commands.asking.all_replicas import connection_to
from registry.commands.asking.answer import JsonAnswer
from registry.commands.asking.replicas import ask, parse_urls, target_options
from registry.commands.failures import CommandFailed, Unavailable, WrongSetting
from registry.commands.printing.output import (
    note,
    plain,
    print_json,
    print_result,
    print_table,
    say,
)
from registry.commands.printing.waiting import waiting_for
from registry.config.parsers import items, parse_node_id
from registry.config.rules import MAX_MEMBERS
from registry.support.wording.enumerations import in_words
from registry.wire.advice import OTHER_CLUSTER
from registry.wire.cluster import LEADER_SILENT, Cluster, Roster, RosterAfterAdding

COLUMNS = ("member", "votes", "connected", "lag", "raft", "http")
POLL_S = 0.5
# If the joining replica has another cluster's data, keep waiting only for this long. We
# do not give up at once, because an operator may have just restarted the replica with
# an empty directory.
OTHER_CLUSTER_GRACE_S = 3.0


@click.group()
def member() -> None:
    """Add, remove and list the cluster's replicas.

    A cluster should have 1, 3, 5 or 7 voters; use an even number only while you change
    members. Changes need an administrator's token. Without tokens, make them on the
    machine of a member.

    \b
    Examples:
      registry member list
      registry member set a b c d e
    """


@member.command("list")
@target_options
def list_members(url: str, output: str) -> None:
    """Show the members, and the peer list for their settings.

    \b
    Example:
      registry member list
    """
    answer = ask(parse_urls(url), "GET", "/cluster", has="members")
    if output == "json":
        print_json(answer.body)
        return
    cluster = answer.read(Cluster)
    known, rows = cluster.members, []
    if cluster.is_read_replica and not known:
        text = f"this read replica knows no members: it waits for {cluster.waiting_for}"
        raise Unavailable(text, code="not_caught_up")
    for one in known:
        connected = connection_to(one)
        # The lag of a member that is not connected is outdated, so do not show it.
        lag = one.lag if connected is True else None
        rows.append((one.node_id, one.votes, connected, lag, one.raft, one.http))
    print_table(COLUMNS, rows)
    if LEADER_SILENT in cluster.degraded:
        heard = "this replica hears no leader, so the list may be old"
        say(f"registry: {heard}", err=True)
    # Print the peer list only for an odd number of members, as a replica refuses to
    # start with an even number of peers.
    if len(known) % 2 and all(one.raft for one in known):
        peers = ",".join(f"{one.node_id}={one.raft}" for one in known)
        say(f"SERVICE_REGISTRY_PEERS={plain(peers)}")
    _note_if_even(sum(one.votes for one in known))
    if readers := [
        r.node_id for r in cluster.read_replicas if connection_to(r) is True
    ]:
        note(f"Read replicas are no members. These are connected: {plain(readers)}")


def _note_if_even(voters: int) -> None:
    if voters % 2 == 0:
        note(
            f"{voters} replicas vote: they survive no more failures than {voters - 1}"
            " would. Add or remove one."
        )


@member.command()
@click.argument("node_id")
@click.option(
    "--wait",
    "wait_s",
    type=Seconds(min=0),
    default=0.0,
    help="Seconds to wait until the replica votes. Default: do not wait.",
)
@target_options
def add(node_id: str, wait_s: float, url: str, output: str) -> None:
    """Let the replica NODE_ID join the cluster.

    The replica must be running. Its SERVICE_REGISTRY_PEERS must list the 3, 5 or 7
    members that the cluster will have in the end. For example, if d joins a, b and c:

    \b
      to replace c:
        a=host1:8101,b=host2:8101,d=host4:8101
      to grow to five:
        a=host1:8101,b=host2:8101,c=host3:8101,d=host4:8101,e=host5:8101

    The new replica receives the catalog, and votes once it has caught up. Until then,
    no write waits for it. To replace c: stop c, add d, and remove c. To grow: add d,
    and then e. Finally give all replicas the same peers.

    \b
    Example:
      registry member add d --wait 300
    """
    answer = _add(parse_urls(url), node_id, wait_s)
    roster = answer.read(RosterAfterAdding)
    is_joining = node_id in roster.joining
    _print(answer, output, f"{node_id} {'is joining' if is_joining else 'votes'}")
    if roster.trouble and output != "json":
        say(plain(roster.trouble))
    elif not is_joining and output != "json":
        _remind_of_peers()


def _remind_of_peers() -> None:
    note(
        "After the last change of members, give every replica the"
        f" SERVICE_REGISTRY_PEERS that {to_copy('member', 'list')} prints."
    )


def _add(urls: list[str], node_id: str, wait_s: float) -> JsonAnswer:
    """Add a member.

    With ``wait_s``, raise Unavailable if the member does not become a voter in time.
    """
    answer = ask(urls, "PUT", _path(node_id), has="members")
    if wait_s:
        with waiting_for(f"{node_id} to catch up, for up to {wait_s:g} s"):
            answer = _wait_until_it_votes(urls, node_id, answer, wait_s)
    roster = answer.read(RosterAfterAdding)
    trouble, is_joining = roster.trouble or "", node_id in roster.joining
    if wait_s and is_joining:
        late = f"{node_id} has not caught up within {wait_s:g} s"
        detail = f"{late}; it still may"
        if trouble:
            later = (
                "It joins once that is solved. `registry doctor` on its machine says"
                f" more; {to_copy('member', 'remove', node_id)} cancels the join"
            )
            detail = (
                trouble
                if _is_of_other_cluster(answer)
                else f"{late}: {trouble}. {later}"
            )
        raise Unavailable(detail, code="still_joining")
    return answer


def _wait_until_it_votes(
    urls: list[str], node_id: str, answer: JsonAnswer, wait_s: float
) -> JsonAnswer:
    """Poll until the member is a voter, the deadline passes, or it can never join."""
    now_s = time.monotonic()
    ends_s, give_up_s = now_s + wait_s, now_s + OTHER_CLUSTER_GRACE_S
    while node_id in answer.read(Roster).joining and now_s < min(ends_s, give_up_s):
        time.sleep(POLL_S)
        answer = ask(urls, "PUT", _path(node_id), has="members")
        now_s = time.monotonic()
        if not _is_of_other_cluster(answer):
            give_up_s = now_s + OTHER_CLUSTER_GRACE_S
    return answer


def _is_of_other_cluster(answer: JsonAnswer) -> bool:
    return answer.read(RosterAfterAdding).trouble_code == OTHER_CLUSTER


@member.command()
@click.argument("node_id", shell_complete=member_names)
@target_options
def remove(node_id: str, url: str, output: str) -> None:
    """Remove the replica NODE_ID, whether it runs or is lost.

    Stop the replica first, so that no client talks to a removed replica. If it still
    runs, it refuses writes at once, answers reads for 10 s, and exits. Then you may
    delete its data directory.

    \b
    Example:
      registry member remove c
    """
    answer = ask(parse_urls(url), "DELETE", _path(node_id), absent=404, has="members")
    if answer.status == 404 and not answer.repeated:
        raise CommandFailed(answer.refusal.detail, answer.document())
    if answer.status == 404 and output != "json":
        say(f"{plain(answer.refusal.detail)}. An earlier try may have removed it")
        return
    _print(answer, output, f"{node_id} is removed")


@member.command("set")
@click.argument("node_ids", nargs=-1, required=True, shell_complete=member_names)
@click.option(
    "--remove",
    "may_remove",
    is_flag=True,
    help="Remove the members that are not named.",
)
@click.option(
    "--wait",
    "wait_s",
    type=Seconds(min=0),
    default=300.0,
    show_default=True,
    help="Seconds to wait until each new replica votes. 0 lets them join later.",
)
@target_options
def set_members(
    node_ids: Sequence[str], wait_s: float, url: str, output: str, *, may_remove: bool
) -> None:
    """Make NODE_IDS the members, one safe step at a time.

    First start the new replicas, as for `registry member add`. They are added one by
    one. Other members are removed only with --remove, and you should stop them first. A
    voter is removed only when all of NODE_IDS are voters. If the command is
    interrupted, run it again. NODE_IDS may also be the value of SERVICE_REGISTRY_PEERS.

    \b
    Examples:
      registry member set a b c d e
      registry member set a b c --remove
    """
    urls, wanted = parse_urls(url), _ids_in(node_ids)
    cluster = ask(urls, "GET", "/cluster", has="members").read(Cluster)
    # To get the leader's list of members, ask to add a replica that is a member
    # already. That request changes nothing, and its response has the list.
    answer = _add(urls, _staying(cluster, wanted, urls), 0.0)
    first = roster = answer.read(Roster)
    heard = {one.node_id for one in cluster.members if connection_to(one) is True}
    # Remove joining and unreachable members first, and the leader last.
    leaving = sorted(
        (one for one in roster.members if one not in wanted),
        key=lambda one: (one not in first.joining, one in heard, one == cluster.leader),
    )
    if leaving and not may_remove:
        raise CommandFailed(
            f"nothing was changed, as {in_words(sorted(leaving))} would be removed:"
            " add --remove if you mean that"
        )
    missing = [
        one for one in wanted if one not in {*roster.members} - {*roster.joining}
    ]
    while missing or leaving:
        is_full = len(roster.members) >= MAX_MEMBERS and {*missing} - {*roster.members}
        if missing and not is_full:
            answer = _add(urls, node_id := missing.pop(0), wait_s)
            roster = answer.read(Roster)
            what = "is joining" if node_id in roster.joining else "votes"
        else:
            answer = _remove(urls, node_id := leaving.pop(0), roster, wanted)
            roster, what = answer.read(Roster), "is removed"
        if output != "json":
            say(f"{plain(node_id)} {what}")
    print_result(output, answer.body, f"members: {plain(roster.members)}")
    if roster.members != first.members and output != "json":
        _note_if_even(len(wanted))
        _remind_of_peers()


def _ids_in(words: Sequence[str]) -> list[str]:
    """Parse node ids, which may be given as a peer list. Raises WrongSetting."""
    given = [one.partition("=")[0] for one in items(" ".join(words))]
    try:
        ids = list(dict.fromkeys(map(parse_node_id, given)))
    except ValueError as error:
        raise WrongSetting(f"each of NODE_IDS {error}") from None
    if len(ids) > MAX_MEMBERS:
        raise WrongSetting(f"a cluster has at most {MAX_MEMBERS} members")
    return ids


def _staying(cluster: Cluster, wanted: Sequence[str], urls: Sequence[str]) -> str:
    """Return the id of one current member that is also in ``wanted``.

    Raises WrongSetting if there is none, or if the only replica that we talk to would
    have to remove itself.
    """
    present = [one.node_id for one in cluster.members]
    staying = [one for one in present if one in wanted]
    if not staying:
        raise WrongSetting(
            f"name at least one of the present members: {plain(present)}"
        )
    if cluster.node_id in {*present} - {*wanted} and len(urls) == 1:
        raise WrongSetting(
            f"{cluster.node_id} cannot remove itself: run this at {staying[0]}"
        )
    return staying[0]


def _remove(
    urls: list[str], node_id: str, roster: Roster, wanted: Sequence[str]
) -> JsonAnswer:
    """Remove a member. A voter is removed only once all wanted members are voters."""
    awaited = [one for one in roster.joining if one in wanted]
    if awaited and node_id not in roster.joining:
        text = (
            f"{node_id} stays until {in_words(awaited)} can vote: run this again then"
        )
        raise Unavailable(text, code="still_joining")
    answer = ask(urls, "DELETE", _path(node_id), absent=404, has="members")
    if answer.status == 404:  # An earlier try has removed the member.
        return _add(urls, next(one for one in wanted if one in roster.members), 0.0)
    return answer


def _path(node_id: str) -> str:
    return path_of("cluster", "members", node_id)


def _print(answer: JsonAnswer, output: str, what: str) -> None:
    members = plain(answer.read(Roster).members)
    print_result(output, answer.body, f"{what}; members: {members}")
