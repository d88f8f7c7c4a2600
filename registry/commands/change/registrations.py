"""Commands that add, drain and end registrations."""

from functools import partial
from uuid import uuid4

import click

from registry.client.asking.addresses import path_of
from registry.commands.arguments import options
from registry.commands.arguments.known_names import (
    drained_names,
    instance_names,
    service_names,
)
from registry.commands.arguments.login_files import to_copy
from registry.commands.arguments.options import Count
from registry.commands.asking.answer import JsonAnswer
from registry.commands.asking.replicas import ask, parse_urls, target_options
from registry.commands.change import targets
from registry.commands.change.targets import Target, act, every_option
from registry.commands.failures import WrongSetting
from registry.commands.look.service_state import Impact, impact_of, impact_on_host
from registry.commands.printing.output import print_result, say
from registry.support.names.addresses import split_host_port
from registry.wire.instances import HostWritten, Written

HOST_HELP = "Act on every instance on this host, instead of on one SERVICE_ID."


def _refuse_option(_ctx: click.Context, _: click.Parameter, value: str | None) -> None:
    if value is not None:
        example = "registry register shop 10.0.0.7 9000"
        raise click.UsageError(f"name, host and port need no option: {example}")


@click.command()
@click.argument("name", shell_complete=service_names)
@click.argument("host")
@click.argument("port", type=Count(1, 65535))
# `registry run` has these options, so people also try them with this command.
@click.option(
    "--name", "--host", "--port",
    "_", hidden=True, expose_value=False, is_eager=True, callback=_refuse_option,
)  # fmt: skip
@click.option("--id", "service_id", default="", help="Its id. Default: a new one.")
@options.instance_options
@click.option("--weight", type=Count(min=0), help="Its share of the calls.")
@target_options
def register(service_id: str, url: str, output: str, **given: object) -> None:
    """Register an instance, and print its service id.

    This command sends no heartbeats. So the registration expires after its TTL, unless
    it has a check that passes, or --ttl 0.

    \b
    Examples:
      registry register shop 10.0.0.7 9000 --health-endpoint /health
      registry register db 10.0.0.5 5432 --check tcp --ttl 0
    """
    fields = options.instance_fields(given)
    # Choose the id here, so that a retry at another replica creates no duplicate.
    fields["service_id"] = service_id or str(uuid4())
    body = {name: v for name, v in fields.items() if v not in (None, "", (), {})}
    answer = ask(parse_urls(url), "POST", "/register", body, has="service_id")
    made = answer.read(Written).service_id
    say_warnings(answer)
    print_result(output, answer.body, made)


@click.command()
@click.argument("service_id", shell_complete=instance_names)
@every_option
@target_options
def deregister(service_id: str, url: str, output: str, *, every: bool) -> None:
    """Remove a registration.

    SERVICE_ID is the id of the registration, or its HOST:PORT.

    \b
    Examples:
      registry deregister 10.0.0.7:9000
      registry deregister shop-7
    """
    urls = parse_urls(url)

    def end(wanted: str) -> JsonAnswer:
        path = path_of("deregister", wanted)
        answer = ask(urls, "DELETE", path, absent=404, has="service_id")
        if answer.status == 404 and answer.repeated and _has_ended(urls, wanted):
            return JsonAnswer(200, {"service_id": wanted, "status": "deregistered"})
        return answer

    done = act(service_id, end, partial(targets.registrations_at, urls), every=every)
    impact = impact_of(urls, (target for target, _ in done)).with_callers(urls)
    _show_done(done, "deregistered", impact, as_list=every, output=output)
    advice = _register_again(impact.lost[0]) if impact.lost else ""
    # The response has a warning only if the registration was a copy that a sync had
    # created. The user must not register that instance again by hand.
    is_copy = any(answer.texts("warnings") for _, answer in done)
    impact.warn("Its sync brings it back" if is_copy else advice)


def _has_ended(urls: list[str], service_id: str) -> bool:
    """True if a registration existed, although deregistering it gave 404.

    The registry remembers registrations that have ended. So if it knows this id, an
    earlier try of our request has already removed the registration.
    """
    path = path_of("instances", service_id, consistent="true")
    return ask(urls, "GET", path, absent=404, has="status").status != 404


def _register_again(ended: Target) -> str:
    host, port = split_host_port(ended.address) or ("HOST", "PORT")
    if port == 0:  # `registry register` needs a port.
        return "it comes back when its service registers again"
    words = (ended.service, host.strip("[]"), str(port), "--id", ended.service_id)
    command = to_copy("register", *words)
    return f"{command}, with the options that it had, brings it back"


@click.command()
@click.argument("service_id", required=False, shell_complete=instance_names)
@click.option("--host", help=HOST_HELP)
@every_option
@options.reason_option()
@options.for_option("undrained, or until the instance has been gone for a day")
@target_options
def drain(
    service_id: str | None, host: str | None, reason: str | None, seconds: int | None,
    url: str, output: str, *, every: bool,
) -> None:  # fmt: skip
    """Take an instance, or all instances on a host, off the list.

    SERVICE_ID is the id of the instance, or its HOST:PORT. The instance stays
    registered, and `registry undrain` puts it back.

    \b
    Examples:
      registry drain 10.0.0.7:9000 --reason "new disk"
      registry drain --host 10.0.0.7 --for 30m
    """
    body = {name: v for name, v in (("reason", reason), ("seconds", seconds)) if v}
    impact = _order("drain", body, service_id, host, url, output, every=every)
    named = ["--host", host] if host else [service_id, *["--all"] * every]
    impact.warn(f"{to_copy('undrain', *map(str, named))} ends the drain")


@click.command()
@click.argument("service_id", required=False, shell_complete=drained_names)
@click.option("--host", help=HOST_HELP)
@every_option
@target_options
def undrain(
    service_id: str | None, host: str | None, url: str, output: str, *, every: bool
) -> None:
    """Put a drained instance or host back on the list.

    SERVICE_ID is the id of the instance, or its HOST:PORT.

    \b
    Examples:
      registry undrain 10.0.0.7:9000
      registry undrain --host 10.0.0.7
    """
    impact = _order("undrain", {}, service_id, host, url, output, every=every)
    impact.warn(
        f"{to_copy('why', impact.lost[0].service)} says why" if impact.lost else ""
    )


def _order(
    verb: str,
    body: object,
    instance: str | None,
    host: str | None,
    url: str,
    output: str,
    *,
    every: bool,
) -> Impact:
    """Drain or undrain an instance, named by its id or address, or a whole host."""
    urls = parse_urls(url)
    if bool(instance) == bool(host):
        raise WrongSetting("name either a SERVICE_ID, a HOST:PORT, or --host HOST")
    if host:
        if every:
            raise WrongSetting("--host already means every instance on the host")
        answer = ask(urls, "POST", path_of("hosts", host, verb), body, has=f"{verb}ed")
        written = answer.read(HostWritten)
        count = written.drained if verb == "drain" else written.undrained
        impact = impact_on_host(host, written)
        impact = impact.with_callers(urls) if verb == "drain" else impact
        say_warnings(answer)
        text = f"{host}: {count} instance{'s' * (count != 1)} {verb}ed"
        print_result(output, answer.fields() | impact.fields(), text)
        return impact

    def order(service_id: str) -> JsonAnswer:
        path = path_of("instances", service_id, verb)
        return ask(urls, "POST", path, body, absent=404, has="status")

    find = targets.instances_at if verb == "drain" else targets.drained_at
    hint = "; for a host, use --host"
    done = act(instance or "", order, partial(find, urls), every=every, hint=hint)
    impact = impact_of(urls, (target for target, _ in done))
    impact = impact.with_callers(urls) if verb == "drain" else impact
    _show_done(done, f"{verb}ed", impact, as_list=every, output=output)
    return impact


def _show_done(
    done: list[tuple[Target, JsonAnswer]], what: str, impact: Impact,
    *, as_list: bool, output: str,
) -> None:  # fmt: skip
    for _, answer in done:
        say_warnings(answer)
    bodies = [answer.fields() for _, answer in done]
    fields = {"registrations": bodies} if as_list else bodies[0]
    lines = (f"{target} {what}" for target, _ in done)
    print_result(output, fields | impact.fields(), *lines)


def say_warnings(answer: JsonAnswer) -> None:
    """Write the warnings of a response to stderr."""
    for text in answer.texts("warnings"):
        say(f"registry: {text}", err=True)
