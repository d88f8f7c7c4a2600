"""`registry locks`: shows the holders of locks, or breaks a lock."""

from contextlib import suppress
from functools import partial

import click

from registry.client.asking.addresses import path_of
from registry.commands.arguments.known_names import lock_names
from registry.commands.arguments.options import Count
from registry.commands.asking.replicas import (
    MAX_PAGES,
    PAGE,
    ask,
    ask_upgraded,
    parse_urls,
    target_options,
)
from registry.commands.failures import CommandFailed, WrongSetting
from registry.commands.printing.output import (
    note,
    plain,
    print_json,
    print_result,
    print_table,
    say,
)
from registry.model import LockEnd
from registry.state.locks.limits import ELECTION_PREFIX, MAX_TTL_S, elected_service
from registry.support.wording.phrases import age
from registry.wire.locks import Lock, LockList

COLUMNS = ("lock", "state", "fence", "age", "token", "holder")
RESTORED = (
    f"the cluster was restored, so it grants no lock for up to {MAX_TTL_S:g} s, until"
    " all former holders have stopped"
)
# A lock that was taken from its holder is "delayed": it is not granted again for a
# while. This maps each value of the lock's ``reason`` field to a text that explains the
# delay.
DELAYS = {
    LockEnd.BROKEN.value: "an administrator has broken it",
    LockEnd.NOT_LISTED.value: "its instance is no longer listed",
}

_ask = partial(ask_upgraded, subject="locks")


@click.command()
@click.argument("name", required=False, shell_complete=lock_names)
@click.option(
    "--break",
    "breaks",
    is_flag=True,
    help="Take the lock from its holder. It passes on after the rest of its TTL.",
)
@click.option(
    "--fence",
    type=Count(min=1),
    metavar="NUMBER",
    help="Break only the grant with this fence. Default: the present one.",
)
@target_options
def locks(
    name: str | None, fence: int | None, url: str, output: str, *, breaks: bool
) -> None:
    """Show the holders of locks, or break a lock.

    The election of a service is the lock leader:SERVICE. Only an administrator may
    break a lock.

    \b
    Examples:
      registry locks                  # all that are held or delayed
      registry locks nightly
      registry locks nightly --break  # take the lock from its holder
    """
    urls = parse_urls(url)
    if fence is not None and not breaks:
        raise WrongSetting("--fence needs --break")
    if name is None:
        if breaks:
            raise WrongSetting("--break needs the NAME of a lock")
        _list(urls, output)
    elif breaks:
        _break(urls, name, fence, output)
    else:
        answer = _ask(urls, "GET", path_of("locks", name), has="state")
        if output == "json":
            print_json(answer.body)
        else:
            _print([found := answer.read(Lock)])
            _hint_at_election(urls, name, found)


def _hint_at_election(urls: list[str], name: str, found: Lock) -> None:
    """Point to the election's lock if the user gave a service's name by mistake."""
    election = ELECTION_PREFIX + name
    if found.state == "free" and not elected_service(name):
        with suppress(CommandFailed):
            answer = ask(urls, "GET", path_of("locks", election), has="state")
            if answer.read(Lock).state != "free":
                note(f"registry: for the leader of this service, ask for {election}")


def _list(urls: list[str], output: str) -> None:
    answers, after = [], None
    for _ in range(MAX_PAGES):
        path = path_of("locks", limit=PAGE, after=after)
        answers.append(_ask(urls, "GET", path, has="locks"))
        if (page := answers[-1].read(LockList)).next in (None, after):
            break
        after = page.next
    if output == "json":
        sent = [one for answer in answers for one in answer.items("locks")]
        print_json({"locks": sent, "all_delayed": page.all_delayed})
        return
    if listed := [one for answer in answers for one in answer.read(LockList).locks]:
        _print(listed)
    else:
        say("no lock that you may see is held")
    if page.all_delayed:
        note(f"registry: {RESTORED}")


def _print(found: list[Lock]) -> None:
    print_table(COLUMNS, map(_row, found))
    for one in found:
        end = plain(one.reason)
        if end == LockEnd.RESTORED:
            note(f"registry: {RESTORED}")
        elif one.state == "delayed":
            why = DELAYS.get(end, end)
            note(f"registry: {one.name} is delayed, as {why}. {_passes_on(one)}")


def _break(urls: list[str], name: str, fence: int | None, output: str) -> None:
    path = path_of("locks", name, consistent="true")
    before = _ask(urls, "GET", path, has="state").read(Lock)
    if before.state != "held":
        text = f"{name} has no holder, so nothing was broken"
        raise CommandFailed(text, code="lock_not_held")
    if fence not in (None, before.fence):
        text = f"{name} has the fence {before.fence}, so nothing was broken"
        raise CommandFailed(text, code="lock_not_held")
    path = path_of("locks", name, fence=before.fence)
    answer = ask(urls, "DELETE", path, has="state")
    print_result(
        output,
        answer.body,
        f"{name} is broken; its holder was {plain(before.holder)}, with the"
        f" fence {plain(before.fence)}",
        _passes_on(before),
    )


def _row(lock: Lock) -> tuple[object, ...]:
    granted = None if lock.age_seconds is None else age(lock.age_seconds * 1000)
    held_for = granted and granted.removesuffix(" ago")
    return lock.name, lock.state, lock.fence, held_for, lock.client, lock.holder


def _passes_on(lock: Lock) -> str:
    return (
        f"It can be granted again within {lock.ttl_seconds or MAX_TTL_S:g} s, when its"
        " former holder has certainly stopped"
    )
