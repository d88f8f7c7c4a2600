"""Acts on registrations that the user names by an id or by HOST:PORT.

The argument is first tried as an id, which names exactly one registration. At an
address there can be instances of several services, and each instance can have several
registrations. So an address is accepted only if it matches one registration, or if the
user wants to act on all registrations at that address.
"""

import ipaddress
import shlex
from collections.abc import Callable
from dataclasses import dataclass
from http import HTTPStatus

import click
from msgspec.structs import replace

from registry.client.asking.addresses import path_of
from registry.commands.asking.answer import JsonAnswer, read_as
from registry.commands.asking.replicas import ask, ask_pages
from registry.commands.failures import CommandFailed, WrongSetting
from registry.commands.printing.output import address_of, plain
from registry.errors import NotDrained
from registry.model import Status
from registry.support.names.addresses import host_port, split_host_port
from registry.wire.explanations import MAX_NAMES, Found, Why
from registry.wire.instances import Explained, Written

SEE_IDS = "`registry why NAME` shows the ids"
MAX_LISTED = 20


@dataclass(frozen=True, slots=True)
class Target:
    """One registration to act on."""

    service_id: str
    service: str = ""
    address: str = ""
    status: str = ""

    def __str__(self) -> str:
        """Name the registration for people."""
        where = f" ({plain(self.service)} at {self.address})" if self.address else ""
        return plain(self.service_id) + where


every_option = click.option(
    "--all", "every", is_flag=True, help="Act on all registrations at HOST:PORT."
)


def act(
    wanted: str,
    send: Callable[[str], JsonAnswer],
    find: Callable[[str], list[Target]],
    *,
    every: bool,
    hint: str = "",
) -> list[tuple[Target, JsonAnswer]]:
    """Act on one registration, or with ``every`` on all at an address.

    ``send`` acts on an id, and returns a 404 response if the id is unknown. ``find``
    returns the registrations at an address. ``hint`` is appended to the message for an
    unknown id. Raises CommandFailed, before it acts, if the address is ambiguous.
    """
    unknown = f"no registration has the id {wanted}"
    if every and not is_address(wanted):
        raise WrongSetting(f"--all is for a HOST:PORT, not for {wanted!r}")
    answer = None if every else send(wanted)
    if answer is not None:
        if answer.status != HTTPStatus.NOT_FOUND:
            # The response has the full id, even if a short one was sent.
            return [(Target(answer.read(Written).service_id or wanted), answer)]
        if not is_address(wanted):
            see = (
                f"if it is a client's own id, `registry why {shlex.quote(wanted)}`"
                " shows our id; `registry why NAME` shows the ids of a service"
            )
            raise CommandFailed(f"{unknown}; {see}{hint}", answer.document())
    targets = find(wanted)
    if not targets:
        text = f"{unknown}, and nothing is registered at this address; {SEE_IDS}"
        raise CommandFailed(text, answer.document() if answer else None)
    if len(targets) > 1 and not every:
        raise _several(wanted, targets)
    done: list[tuple[Target, JsonAnswer]] = []
    for target in targets:
        try:
            done.append((target, send(target.service_id)))
        except CommandFailed as error:
            if not done:
                raise
            before = ", ".join(target.service_id for target, _ in done)
            raise error.with_hint(f"done before that: {before}") from None
    return done


def _several(address: str, targets: list[Target]) -> CommandFailed:
    text = f"{len(targets)} registrations are at {address}, so nothing was done"
    listed = [f"{target}: {plain(target.status)}" for target in targets[:MAX_LISTED]]
    if len(targets) > MAX_LISTED:
        listed.append(f"and {len(targets) - MAX_LISTED} more")
    advice = "Name one by its id, or all with --all:"
    fields = [
        {"service_id": t.service_id, "service_name": t.service, "status": t.status}
        for t in targets
    ]
    lines = "\n  ".join((f"{text}. {advice}", *listed))
    return CommandFailed(lines, {"detail": f"{text}. {advice}", "found": fields})


def is_address(text: str) -> bool:
    """True if the text is HOST:PORT. Raises CommandFailed for IPv6 without []."""
    place = split_host_port(text)
    if place is None or not place[0].strip("[]"):
        return False
    host, port = place
    if ":" not in host or host.startswith("["):
        return True
    try:
        ipaddress.IPv6Address(host)
    except ValueError:
        return False  # Not an address, but an id with colons, such as host:shop:80.
    raise CommandFailed(
        f"{text}: write an IPv6 address in brackets, such as {host_port(host, port)}"
    )


def registrations_at(urls: list[str], address: str) -> list[Target]:
    """Return every registration at an address. Raises CommandFailed."""
    found = []
    for one in _look_up(urls, address).instances:
        ids = one.service_ids or [one.service_id]
        if one.registrations > len(ids):
            raise CommandFailed(
                f"{plain(one.service_name)} has {one.registrations} registrations at"
                f" {address}, and this replica is too old to list them: give an id"
            )
        found += [_target(one, service_id) for service_id in ids]
    return found


def instances_at(urls: list[str], address: str) -> list[Target]:
    """Return one registration for each service at an address.

    One registration is enough, as a drain covers all registrations of an instance. If
    no instance is left, return the registrations that were there recently, because
    drains outlive their instances. Raises CommandFailed.
    """
    answer = _look_up(urls, address)
    present: dict[str, Target] = {}
    for one in sorted(answer.instances, key=lambda one: one.status != Status.DRAINING):
        target = _target(one, one.service_id)
        present.setdefault(target.service, target)
    if present:
        return list(present.values())
    missing = set(answer.names)
    former = []
    for line in answer.gone:
        if not missing:
            break
        target = look_up_id(urls, line.service_id)
        if target.service in missing:
            missing.remove(target.service)
            former.append(target)
    return former


def drained_at(urls: list[str], address: str) -> list[Target]:
    """Find the instances at an address that may be drained.

    Return one registration for each of their services.
    """
    found = instances_at(urls, address)
    # An instance that is gone may have left a drain behind.
    drained = [one for one in found if one.status in (Status.DRAINING, "gone")]
    if found and not drained:
        detail = f"no instance at {address} is drained"
        raise CommandFailed(detail, status=NotDrained.status, code=NotDrained.code)
    return drained


def look_up_id(urls: list[str], service_id: str, timeout_s: float = 8.0) -> Target:
    """Look up a registration, even one that has ended. Raises CommandFailed."""
    path = path_of("instances", service_id, consistent="true")
    answer = ask(urls, "GET", path, has="service_name", timeout_s=timeout_s)
    # An ended registration also has the fields that a target needs.
    return _target(answer.read(Explained), service_id)


def _look_up(urls: list[str], address: str) -> Why:
    """Return the `why` result for an address, with its full list of instances."""
    path = path_of("why", q=address, consistent="true")
    answer = ask(urls, "GET", path, absent=HTTPStatus.FORBIDDEN, has="matched")
    if answer.status == HTTPStatus.FORBIDDEN:
        text = f"nothing is registered at {address} that you may look up"
        raise CommandFailed(f"{text}: {answer.problem()}", answer.document())
    why = answer.read(Why)
    twins = (f for f in why.findings if f.code == "remote_twin")
    if not why.names and (twin := next(twins, None)):
        text = f"nothing of ours is at {address}, but {plain(twin.text)}"
        raise CommandFailed(f"{text}. Only its own datacenter can change it")
    kinds = {"service": "name of a service", "registration": "id of a registration"}
    if kind := kinds.get(why.matched):
        raise CommandFailed(
            f"{address} is also the {kind}, so give the id of each one that you mean"
        )
    if (total := why.counts.instances) <= len(why.instances):
        return why
    if not 0 < len(why.names) < MAX_NAMES:
        raise CommandFailed(
            f"{total} services use {address}: give the id of each one that you mean"
        )
    why.instances = []
    for name in why.names:
        sent = ask_pages(urls, "services", name, "registrations", address=why.query)
        # In the response of `why`, one entry can stand for several registrations. In
        # this list, each entry is exactly one registration.
        why.instances += (
            replace(r, registrations=1) for r in read_as(sent, list[Found])
        )
    return why


def _target(one: Explained, service_id: str) -> Target:
    return Target(service_id, one.service_name, address_of(one), one.status)
