"""Commands on the catalog: list services, add, drain and end registrations."""

import shlex
from collections.abc import Callable
from functools import partial
from typing import NamedTuple
from urllib.parse import quote, urlencode
from uuid import uuid4

import click
from click.core import ParameterSource

from registry.addresses import split_host_port
from registry.commands.answer import Answer
from registry.commands.durations import Seconds, WholeSeconds
from registry.commands.failures import CommandFailed, WrongSetting
from registry.commands.known_names import (
    drained_names,
    instance_names,
    service_names,
)
from registry.commands.last_instance import Left, left_of, left_on_host
from registry.commands.output import address_of, plain, print_json, print_table, say
from registry.commands.replicas import (
    ask,
    ask_pages,
    parse_urls,
    target_options,
)
from registry.commands.targets import (
    Target,
    act,
    drained_at,
    every_option,
    instances_at,
    registrations_at,
)

SERVICE_COLUMNS = ("service", "instances", "healthy")
INSTANCE_COLUMNS = (
    "service_id", "address", "status", "zone", "weight", "version", "tags",
    "last heartbeat",
)  # fmt: skip
HISTORY_COLUMNS = ("at", "service_id", "address", "from", "to", "cause")
NOTHING_REGISTERED = "nothing is registered under this name"
HOST_HELP = "Instead of an id: every instance on this host."


@click.command()
@click.argument("name", required=False, shell_complete=service_names)
@click.option("--all", "every", is_flag=True, help="Also those that get no calls.")
@target_options
def services(name: str | None, every: bool, url: str, output: str) -> None:
    """List the services, or the instances of one."""
    urls = parse_urls(url)
    if name is None:
        listed = ask_pages(urls, "/services", "services")
        if output == "json":
            print_json({"services": listed})
        else:
            rows = [
                (one.get("service_name"), one.get("instances"), one.get("healthy"))
                for one in listed
            ]
            print_table(SERVICE_COLUMNS, rows)
            if not rows:
                say("nothing is registered", err=True)
        return
    query = "?status=all" if every else ""
    answer = ask(
        urls, "GET", f"/services/{quote(name, safe='')}{query}", has="instances"
    )
    if output == "json":
        print_json(answer.body)
        return
    instance_rows = [
        (
            i.get("service_id"),
            address_of(i),
            i.get("status"),
            i.get("zone"),
            i.get("weight"),
            i.get("version"),
            i.get("tags"),
            i.get("last_heartbeat"),
        )
        for i in answer.items("instances")
    ]
    if instance_rows:
        print_table(INSTANCE_COLUMNS, instance_rows)
    if not instance_rows or not every:
        _explain_missing(urls, name, listed=len(instance_rows), every=every)


def _explain_missing(urls: list[str], name: str, *, listed: int, every: bool) -> None:
    """Say if the service is unknown, or has instances that get no calls.

    Those are unhealthy, drained, or cut off by their breakers.
    """
    path = f"/services/{quote(name, safe='')}?status=all"
    found = [] if every else ask(urls, "GET", path).items("instances")
    shown = plain(name)
    if not found and not listed:
        meant = _similar(urls, name)
        nothing = f"{NOTHING_REGISTERED}; `registry services` lists all"
        hint = f"did you mean {meant}?" if meant else nothing
        say(f"{shown}: unknown; {hint}")
    elif len(found) > listed:
        say(
            f"{shown}: {listed} of {len(found)} get calls; --all shows the others, too,"
            f" `registry why {shown}` the reason"
        )


def is_known(urls: list[str], service: str) -> bool:
    """True if it has instances, or if we may not ask for them."""
    path = f"/services/{quote(service, safe='')}?status=all"
    try:
        return bool(ask(urls, "GET", path, has="instances").items("instances"))
    except CommandFailed:
        return True


def _similar(urls: list[str], name: str) -> str:
    """Return known names like this one; empty if there are none that we may know of."""
    try:
        answer = ask(urls, "GET", f"/why?{urlencode({'q': name, 'stale': '1'})}")
    except CommandFailed:
        return ""
    nearest = answer.field("nearest")
    return ", ".join(map(plain, nearest)) if isinstance(nearest, list) else ""


def _refuse_option(
    context: click.Context, parameter: click.Parameter, value: str | None
) -> None:
    if value is not None:
        example = "registry register shop 10.0.0.7 9000"
        raise click.UsageError(f"name, host and port need no option: {example}")


@click.command()
@click.argument("name", shell_complete=service_names)
@click.argument("host")
@click.argument("port", type=click.IntRange(1, 65535))
@click.option(  # As `registry run` has them.
    "--name", "--host", "--port",
    "_", hidden=True, expose_value=False, is_eager=True, callback=_refuse_option,
)  # fmt: skip
@click.option("--id", "service_id", default="", help="Default: a new one.")
@click.option("--health-endpoint", default="", help="Path to check, such as /health.")
@click.option("--tag", "tags", multiple=True, help="May be given several times.")
@click.option("--metadata", multiple=True, metavar="KEY=VALUE", help="Also several.")
@click.option(
    "--zone", default="", help="Where it runs; clients can prefer their zone."
)
@click.option("--version", default="", help="Its version, shown to clients.")
@click.option(
    "--weight", type=click.IntRange(min=0), help="Its share among the instances."
)
@click.option(
    "--ttl", "ttl_seconds", type=Seconds(min=0), help="Seconds; 0: permanent."
)
@target_options
def register(
    name: str, host: str, port: int, service_id: str, health_endpoint: str,
    tags: tuple[str, ...], metadata: tuple[str, ...], zone: str, version: str,
    weight: int | None, ttl_seconds: float | None, url: str, output: str,
) -> None:  # fmt: skip
    """Register an instance and print its service id."""
    optional: dict[str, object] = {
        "health_endpoint": health_endpoint,
        "tags": list(tags),
        "metadata": parse_metadata(metadata),
        "zone": zone,
        "version": version,
    }
    body: dict[str, object] = {"name": name, "host": host, "port": port}
    # With an id of our own, the same request may be sent to the next replica.
    body["service_id"] = service_id or str(uuid4())
    body |= {key: value for key, value in optional.items() if value}
    if weight is not None:
        body["weight"] = weight
    if ttl_seconds is not None:
        body["ttl_seconds"] = ttl_seconds
    answer = ask(parse_urls(url), "POST", "/register", body, has="service_id")
    made = answer.name("service_id")
    _say_warnings(answer)
    if output == "json":
        print_json(answer.body)
    else:
        say(made)


def parse_metadata(pairs: tuple[str, ...]) -> dict[str, str]:
    """Split KEY=VALUE pairs. Raises WrongSetting."""
    parsed: dict[str, str] = {}
    for pair in pairs:
        key, equals, value = pair.partition("=")
        if not equals or not key:
            raise WrongSetting(f"--metadata {pair!r} must be KEY=VALUE")
        parsed[key] = value
    return parsed


@click.command()
@click.argument("service_id", shell_complete=instance_names)
@every_option
@target_options
def deregister(service_id: str, url: str, output: str, *, every: bool) -> None:
    """End a registration.

    SERVICE_ID is its id or its HOST:PORT.
    """
    urls = parse_urls(url)

    def end(wanted: str) -> Answer:
        path = f"/deregister/{quote(wanted, safe='')}"
        answer = ask(urls, "DELETE", path, absent=404, has="service_id")
        if answer.status == 404 and answer.repeated and _has_ended(urls, wanted):
            return Answer(200, {"service_id": wanted, "status": "deregistered"})
        return answer

    done = act(service_id, end, partial(registrations_at, urls), every=every)
    left = left_of(urls, (target for target, _ in done))
    _show_done(done, "deregistered", left, as_list=every, output=output)
    left.warn(_register_again(left.lost[0]) if left.lost else "")


def _has_ended(urls: list[str], service_id: str) -> bool:
    """True if there was such a registration: the first try ended it, unanswered."""
    path = f"/instances/{quote(service_id, safe='')}?consistent=true"
    return ask(urls, "GET", path, absent=404, has="status").status != 404


def _register_again(ended: Target) -> str:
    host, port = split_host_port(ended.address) or ("HOST", "PORT")
    if port == 0:  # `registry register` needs a port.
        return "it comes back when its service registers again"
    words = (ended.service, host.strip("[]"), str(port), "--id", ended.service_id)
    command = _to_copy("register", *words)
    return f"{command}, with the options that it had, brings it back"


def _to_copy(*words: str) -> str:
    """Return a command for the same registry as the one that runs."""
    context = click.get_current_context()
    if context.get_parameter_source("url") is ParameterSource.COMMANDLINE:
        words += ("--url", context.params["url"])
    return f"`{shlex.join(('registry', *words))}`"


@click.command()
@click.argument("service_id", required=False, shell_complete=instance_names)
@click.option("--host", help=HOST_HELP)
@every_option
@click.option("--reason", default="", help="Shown by `registry why`.")
@click.option(
    "--for",
    "--seconds",
    "seconds",
    type=WholeSeconds(min=1),
    help="In seconds. Default: until undrained.",
)
@target_options
def drain(
    service_id: str | None, host: str | None, reason: str, seconds: int | None,
    url: str, output: str, *, every: bool,
) -> None:  # fmt: skip
    """Take an instance, or all instances on a host, out of the list.

    SERVICE_ID is the id of the instance or its HOST:PORT.
    """
    body: dict[str, object] = {"reason": reason} if reason else {}
    if seconds is not None:
        body["seconds"] = seconds
    wanted = _Wanted(parse_urls(url), service_id or "", host or "", every, output)
    left = _drain_or_undrain(wanted, "drain", body, instances_at)
    named = ["--host", host] if host else [service_id, *["--all"] * every]
    left.warn(f"{_to_copy('undrain', *map(str, named))} ends the drain")


@click.command()
@click.argument("service_id", required=False, shell_complete=drained_names)
@click.option("--host", help=HOST_HELP)
@every_option
@target_options
def undrain(
    service_id: str | None, host: str | None, url: str, output: str, *, every: bool
) -> None:
    """Put an instance, or a host's, back into the list.

    SERVICE_ID is the id of the instance or its HOST:PORT.
    """
    wanted = _Wanted(parse_urls(url), service_id or "", host or "", every, output)
    left = _drain_or_undrain(wanted, "undrain", {}, drained_at)
    left.warn(f"{_to_copy('why', left.lost[0].service)} says why" if left.lost else "")


class _Wanted(NamedTuple):
    """What the user has named to drain or undrain."""

    urls: list[str]
    # An id or an address. Empty if a host is named.
    instance: str
    host: str
    every: bool
    output: str


def _drain_or_undrain(
    wanted: _Wanted,
    verb: str,
    body: dict[str, object],
    find: Callable[[list[str], str], list[Target]],
) -> Left:
    urls, instance, host, every, output = wanted
    if bool(instance) == bool(host):
        raise WrongSetting("name either a SERVICE_ID, a HOST:PORT, or --host HOST")
    if host:
        if every:
            raise WrongSetting("--host already means every instance on the host")
        path = f"/hosts/{quote(host, safe='')}/{verb}"
        answer = ask(urls, "POST", path, body, has=f"{verb}ed")
        left = left_on_host(host, answer)
        _say_warnings(answer)
        if output == "json":
            print_json(answer.fields() | {"none_healthy": left.names})
        else:
            count = answer.field(f"{verb}ed")
            say(f"{host}: {count} instance{'s' * (count != 1)} {verb}ed")
        return left

    def order(service_id: str) -> Answer:
        path = f"/instances/{quote(service_id, safe='')}/{verb}"
        return ask(urls, "POST", path, body, absent=404, has="status")

    done = act(
        instance,
        order,
        partial(find, urls),
        every=every,
        hint="; for a host, use --host",
    )
    left = left_of(urls, (target for target, _ in done))
    _show_done(done, f"{verb}ed", left, as_list=every, output=output)
    return left


def _show_done(
    done: list[tuple[Target, Answer]], what: str, left: Left,
    *, as_list: bool, output: str,
) -> None:  # fmt: skip
    for _, answer in done:
        _say_warnings(answer)
    if output != "json":
        say(*(f"{target} {what}" for target, _ in done))
        return
    bodies = [answer.fields() for _, answer in done]
    fields = {"registrations": bodies} if as_list else bodies[0]
    print_json(fields | {"none_healthy": left.names})


def _say_warnings(answer: Answer) -> None:
    for text in answer.warnings():
        say(f"registry: {text}", err=True)


@click.command()
@click.argument("name", shell_complete=service_names)
@target_options
def history(name: str, url: str, output: str) -> None:
    """Show the last 50 changes of a service's instances."""
    answer = ask(
        parse_urls(url),
        "GET",
        f"/services/{quote(name, safe='')}/history",
        has="history",
    )
    if output == "json":
        print_json(answer.body)
        return
    rows = [
        (
            line.get("at"),
            line.get("service_id"),
            # A change of the whole service, such as a new policy, has no address.
            address_of(line) if line.get("host") else "",
            line.get("from"),
            line.get("to"),
            line.get("cause"),
        )
        for line in answer.items("history")
    ]
    if rows:
        print_table(HISTORY_COLUMNS, rows)
    else:
        say(f"{name!r} has no history; see `registry why`")
