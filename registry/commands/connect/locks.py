"""`registry locks`: shows the holders of locks, and breaks one."""

from contextlib import suppress
from functools import partial

import click

from registry.catalog.instances.elections import LockEnd
from registry.client.asking.addresses import path_of
from registry.client.asking.plain_http import ANSWER_TIMEOUT_S
from registry.commands.arguments.known_names import lock_names
from registry.commands.asking.replicas import (
    MAX_PAGES,
    PAGE,
    ask,
    parse_urls,
    target_options,
)
from registry.commands.failures import CommandFailed, WrongSetting
from registry.commands.look.outages import ask_upgraded
from registry.commands.printing.output import (
    note,
    plain,
    print_json,
    print_objects,
    print_result,
    say,
)
from registry.locks.state.limits import ELECTION_PREFIX, MAX_TTL_S, elected_service
from registry.wording.phrases import age

COLUMNS = ("lock", "state", "fence", "age", "token", "holder")
RESTORED = (
    f"the cluster was restored, so it grants no lock for up to {MAX_TTL_S:g} s, until"
    " all former holders have stopped"
)
# Why a lock is delayed, by the code in its field ``reason``.
DELAYS = {
    LockEnd.BROKEN.value: "an administrator has broken it",
    LockEnd.NOT_LISTED.value: "its instance is no longer listed",
}

_ask = partial(ask_upgraded, timeout_s=ANSWER_TIMEOUT_S, subject="locks")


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
    type=click.IntRange(min=1),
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
        found = _ask(urls, "GET", path_of("locks", name), has="state").fields()
        if output == "json":
            print_json(found)
        else:
            _print([found])
            _hint_at_election(urls, name, found)


def _hint_at_election(urls: list[str], name: str, found: dict[str, object]) -> None:
    """The name of a service looks like that of a free lock."""
    election = ELECTION_PREFIX + name
    if found["state"] == "free" and not elected_service(name):
        with suppress(CommandFailed):
            answer = ask(urls, "GET", path_of("locks", election), has="state")
            if answer.field("state") != "free":
                note(f"registry: for the leader of this service, ask for {election}")


def _list(urls: list[str], output: str) -> None:
    listed: list[dict[str, object]] = []
    after, all_delayed = None, False
    for _ in range(MAX_PAGES):
        page = _ask(urls, "GET", path_of("locks", limit=PAGE, after=after), has="locks")
        listed += page.items("locks")
        all_delayed = page.field("all_delayed") is True
        if page.field("next") in (None, after):
            break
        after = page.name("next")
    if output == "json":
        print_json({"locks": listed, "all_delayed": all_delayed})
        return
    if listed:
        _print(listed)
    else:
        say("no lock that you may see is held")
    if all_delayed:
        note(f"registry: {RESTORED}")


def _print(found: list[dict[str, object]]) -> None:
    rows = [one | {"age": _age(one)} for one in found]
    print_objects(COLUMNS, rows, lock="name", token="client")
    for one in found:
        end = plain(one.get("reason"))
        if end == LockEnd.RESTORED:
            note(f"registry: {RESTORED}")
        elif one.get("state") == "delayed":
            note(
                f"registry: {plain(one.get('name'))} is delayed, as"
                f" {DELAYS.get(end, end)}. {_passes_on(one)}"
            )


def _break(urls: list[str], name: str, fence: int | None, output: str) -> None:
    path = path_of("locks", name, consistent="true")
    before = _ask(urls, "GET", path, has="state").fields()
    if before["state"] != "held":
        text = f"{name} has no holder, so nothing was broken"
        raise CommandFailed(text, code="lock_not_held")
    if fence not in (None, before.get("fence")):
        text = f"{name} has the fence {before.get('fence')}, so nothing was broken"
        raise CommandFailed(text, code="lock_not_held")
    path = path_of("locks", name, fence=before.get("fence"))
    answer = ask(urls, "DELETE", path, has="state")
    print_result(
        output,
        answer.body,
        f"{name} is broken; its holder was {plain(before.get('holder'))}, with the"
        f" fence {plain(before.get('fence'))}",
        _passes_on(before),
    )


def _age(lock: dict[str, object]) -> str | None:
    age_s = lock.get("age_seconds")
    text = age(age_s * 1000) if isinstance(age_s, int | float) else None
    return text and text.removesuffix(" ago")


def _passes_on(lock: dict[str, object]) -> str:
    ttl_s = lock.get("ttl_seconds")
    return (
        "It can be granted again within"
        f" {ttl_s if isinstance(ttl_s, int | float) else MAX_TTL_S:g} s, when its"
        " former holder has certainly stopped"
    )
