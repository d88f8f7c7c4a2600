"""`registry hana`: creates the log table, tests the connection, and shows the backlog.

`init` and `check` read the same configuration as a replica; `status` asks the replicas.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from uuid import uuid4

import click

from registry.commands.asking.all_replicas import (
    member_places,
    metrics_of,
    with_addresses,
)
from registry.commands.asking.replicas import parse_urls, target_options
from registry.commands.failures import Unavailable, WrongSetting, all_silent
from registry.commands.operate.configuration import config_option, load_or_fail
from registry.commands.printing.output import print_json, print_table, say
from registry.config.hana import transport_of
from registry.config.settings import Config, HanaConfig
from registry.telemetry.sinks import cap
from registry.telemetry.sinks.entry import LogEntry
from registry.telemetry.sinks.sink import LoginRefused, NotSupported, Sink, SinkError

# Maps each metric to the title of its column.
COLUMNS = {
    "hana_up": "taken",
    "hana_login_refused": "login refused",
    "hana_log_queue_depth": "queued",
    "hana_log_spool_bytes": "spool bytes",
    "hana_log_oldest_unsent_seconds": "oldest s",
    "hana_log_sent_total": "sent",
    "hana_log_dropped_queue_full_total": "lost (queue)",
    "hana_log_dropped_spool_full_total": "lost (spool)",
    "hana_log_dead_lettered_total": "refused",
}

# The metrics that are shown as yes or no.
FLAGS = ("hana_up", "hana_login_refused")
COSTS = "SAP HANA locks an account after a few failed logins in a row (six by default)"
NEEDS_SCOPE = (
    f"\nThe registry's client needs the scope {cap.WRITER_SCOPE}. With this"
    " xs-security.json, each service key of the project's XSUAA instance has it."
)
NOT_FOR_PRODUCTION = (
    "\nThese files are for a login by password, and let every user write. CAP in"
    " production takes only OAuth: use the files of `registry hana init --cap` there."
)


@click.group()
def hana() -> None:
    """Set up, test and watch the shipping of logs to SAP HANA.

    \b
    Examples:
      registry hana init
      registry hana status
    """


@hana.command()
@config_option
@click.option("--print", "only_print", is_flag=True, help="Only print the SQL.")
@click.option(
    "--cap",
    "for_cap",
    is_flag=True,
    help="Print the files of a CAP project with OAuth. This needs no settings.",
)
def init(config_file: Path | None, only_print: bool, for_cap: bool) -> None:
    """Create the log table, or show the OData service to deploy.

    \b
    Examples:
      registry hana init
      registry hana init --print  # for your database administrator
      registry hana init --cap    # before the service has a URL and a key
    """
    if for_cap:
        _print_project(has_oauth=True)
        return
    config = load_or_fail(config_file).config
    transport = _transport(config.hana)
    if transport == "odata":
        _print_project(has_oauth=bool(config.hana.service_key_file))
        return
    if transport != "hdbcli":
        click.echo("logs go to a file, which needs no setup")
        return
    from registry.telemetry.sinks.hana import HanaSink, create_table

    sink = _sink(config.hana)
    assert isinstance(sink, HanaSink)
    if only_print:
        click.echo(f"{create_table(sink.table)};")
        return
    with _logging_in(config, sink):
        sink.create()
    click.echo(f"made table {sink.table}")


@hana.command()
@config_option
def check(config_file: Path | None) -> None:
    """Write one test line as a replica would, and show any error.

    The command logs in once, even if a replica on this machine has stopped trying after
    a refused login. If the login succeeds, that replica ships its logs again.

    \b
    Example:
      registry hana check
    """
    config = load_or_fail(config_file).config
    sink = _sink(config.hana)
    with _logging_in(config, sink):
        found = sink.check()
        sink.send([_line()])
    say(f"{found}; wrote a line")


@hana.command()
@target_options
def status(url: str, output: str) -> None:
    """Show how many log lines wait, and how many were lost.

    \b
    Example:
      registry hana status
    """
    members, token = member_places(parse_urls(url))
    found, silent = metrics_of(members, COLUMNS, token)
    if not found:
        raise all_silent(silent)
    for node_id, reason in with_addresses(silent, members).items():
        say(f"registry: {node_id} did not answer: {reason}", err=True)
    if output == "json":
        print_json({node_id: found.get(node_id) for node_id in members})
        return
    if not any(found.values()):
        click.echo("the replicas that answer do not send their logs anywhere")
        return
    table = [
        (node_id, *(_shown(found.get(node_id), name) for name in COLUMNS))
        for node_id in members
    ]
    print_table(("member", *COLUMNS.values()), table)


def _print_project(*, has_oauth: bool) -> None:
    files = cap.FOR_OAUTH if has_oauth else cap.FOR_PASSWORDS
    click.echo(cap.listing(files), nl=False)
    click.echo(NEEDS_SCOPE if has_oauth else NOT_FOR_PRODUCTION, err=True)


def _shown(metrics: dict[str, float] | None, name: str) -> object:
    if not metrics or name not in metrics:
        return None
    return bool(metrics[name]) if name in FLAGS else round(metrics[name])


def _transport(settings: HanaConfig) -> str:
    transport = transport_of(settings)
    if not transport:
        raise WrongSetting("logs are not sent anywhere: HANA_ODATA_URL is not set")
    return transport


def _sink(settings: HanaConfig) -> Sink:
    _transport(settings)
    # Imported here: other commands do not need the server.
    from registry.node.log_shipping import sink_of

    try:
        sink = sink_of(settings)
    except NotSupported as error:
        raise WrongSetting(str(error)) from None
    assert sink is not None
    return sink


@contextmanager
def _logging_in(config: Config, sink: Sink) -> Iterator[None]:
    """Turn login and sink errors into the command's errors.

    After a success, clear the record of a refused login, so that the local replica
    tries to log in again.
    """
    from registry.node.log_shipping import refused_login, target_of

    refused, target = refused_login(config), target_of(config.hana)
    costs = "" if target.token_url else f": {COSTS}"
    if refused.is_refused(target):
        click.echo(f"this login was refused before, and is tried once{costs}", err=True)
    try:
        yield
    except LoginRefused as error:
        raise Unavailable(f"{error}; this was one failed login{costs}") from None
    except NotSupported as error:
        raise WrongSetting(str(error)) from None
    except SinkError as error:
        raise Unavailable(str(error)) from None
    finally:
        sink.close()
    try:
        refused.forget()
    except OSError as error:
        click.echo(
            "If a replica of this machine waits after a refused login, run this as its"
            f" user ({error})",
            err=True,
        )


def _line() -> LogEntry:
    now = datetime.now(UTC).isoformat(timespec="milliseconds")
    return LogEntry(
        event_id=str(uuid4()),
        timestamp=now.replace("+00:00", "Z"),
        level="info",
        service="service-registry",
        message="Log sink checked by hand",
    )
