"""`registry watch`: shows a service's instances as they change, or runs a hook."""

import subprocess
import sys
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from typing import TYPE_CHECKING

import click
import msgspec
from rich.console import Group, RenderableType
from rich.text import Text

from registry.commands import failures
from registry.commands.arguments.known_names import service_names
from registry.commands.asking import own_replica
from registry.commands.asking.replicas import (
    allow_login,
    authorization_for,
    parse_urls,
    target_options,
    waiting_for_cluster,
)
from registry.commands.look.outages import callers_of, outage_lines
from registry.commands.look.states import colour_of, state_lines, state_of
from registry.commands.printing.live_view import Frame, show
from registry.commands.printing.output import (
    json_text,
    plain,
    print_table,
    say,
    show_warnings,
    texts_of,
)
from registry.commands.printing.tables import compact_lines
from registry.commands.printing.waiting import end_notices
from registry.support.names.labels import PLAIN_NAMES
from registry.wire.states import ServiceHealth

if TYPE_CHECKING:
    from registry.client import BlockingView, Change, Instance

COLUMNS = ("service_id", "address", "zone", "weight", *PLAIN_NAMES, "tags", "since")
# On the screen, each row begins with the address. These columns follow it, as many of
# them as fit.
OPTIONAL_COLUMNS = (*COLUMNS[2:], "service_id")
# If the list of instances is at least this old, the screen shows its age.
OLD_S = 1.0
REFRESH_S = 0.25
# How often the screen asks for the state of the service.
OUTAGE_REFRESH_S = 1.0


@click.command()
@click.argument("name", shell_complete=service_names)
@click.option(
    "--exec",
    "command",
    default="",
    metavar="COMMAND",
    help="Run this at the start and after each change; the list is on its stdin.",
)
@target_options
def watch(name: str, command: str, url: str, output: str) -> None:
    """Show the instances of a service as they come and go.

    The command runs until ctrl-C. With --output json, it prints a line for each change.

    The COMMAND of --exec runs in a shell. If changes arrive while COMMAND is running,
    it runs once more afterwards, for all these changes together. COMMAND does not
    inherit --url, --token-file or --ca-file.

    \b
    Examples:
      registry watch shop
      registry watch shop --exec ./reload-proxy.sh
    """
    urls = parse_urls(url)
    # With --exec the command may run unattended, so it must not use a saved login.
    allow_login(not command)
    authorization_for(urls)
    show_warnings()
    # The client library is imported here, because it loads aiohttp. Other commands do
    # not need aiohttp.
    from registry.client import Registry, RegistryError, Unavailable

    own = own_replica.settings()
    tls = own_replica.tls_context(own, urls)
    # Unless the settings name a TLS certificate, pass no TLS context to the client
    # library. The library then reads the CA setting itself, and in that case its error
    # messages include advice.
    if not own.tls.cert_file:
        tls = None
    try:
        with ExitStack() as stack:
            registry = stack.enter_context(Registry(urls, tls=tls, caller="-"))
            with waiting_for_cluster(urls):
                view = stack.enter_context(registry.watch(name))
            end_notices()
            if command:
                for change in view:
                    _run(command, name, change)
            elif output == "json":
                for change in view:
                    sys.stdout.buffer.write(_document(name, change))
                    sys.stdout.buffer.flush()
            elif sys.stdout.isatty():
                show(_frames(view, urls, name))
            else:
                for change in view:
                    print_table(COLUMNS, map(_row, change.instances))
                    at = time.strftime("%X")
                    say(f"instances: {len(change.instances)}, at {at}")
    except KeyboardInterrupt:
        return
    except Unavailable as error:
        raise failures.Unavailable(str(error)) from None
    except RegistryError as error:
        # An error without a code did not come from a registry.
        is_refusal = bool(getattr(error, "code", ""))
        kind = failures.CommandFailed if is_refusal else failures.Unavailable
        raise kind(str(error)) from None


def _run(command: str, name: str, change: Change) -> None:
    """Run the command. If it fails, say so and go on."""
    done = subprocess.run(command, shell=True, input=_document(name, change))
    if done.returncode:
        say(f"registry: the command exited with {done.returncode}", err=True)


def _document(name: str, change: Change) -> bytes:
    """Return the list as one line of JSON, in the shape of ``GET /services/NAME``."""
    fields = {"service_name": name, "instances": msgspec.to_builtins(change.instances)}
    return json_text(fields, indent=None).encode() + b"\n"


@dataclass(frozen=True, slots=True)
class ServiceView:
    """The instances of a service at one moment."""

    instances: tuple[Instance, ...]
    age_s: float
    # The lines that describe the service's problems, or say why it lists no instance.
    problems: Sequence[str] = ()
    colour: str = "red"

    def screen(self, width: int, height: int) -> RenderableType:
        """Draw the list, with its age if the registry cannot be reached."""
        rows = [texts_of((*rest, id_)) for id_, *rest in map(_row, self.instances)]
        columns = ("address", *OPTIONAL_COLUMNS)
        table, _ = compact_lines(columns, rows, width, OPTIONAL_COLUMNS)
        count = f"instances: {len(rows)}"
        summary = Text(count, style="" if rows else "red")
        if self.age_s >= OLD_S:
            warning = f"{count}, as of {self.age_s:.0f} s ago: no changes arrive"
            summary = Text(warning, style="yellow")
        above = [Text(plain(line), style=self.colour) for line in self.problems]
        return Group(*above, *(table if rows or not above else ()), summary)

    def lines(self) -> Iterable[str]:
        """Return a line per instance."""
        return [" ".join(map(plain, _row(instance))) for instance in self.instances]


def _frames(view: BlockingView, urls: list[str], name: str) -> Iterator[Frame]:
    """Yield a frame for the live view every REFRESH_S seconds, forever.

    A new frame is needed even if no instance has changed: the screen may show how old
    the list of instances is, and that age keeps growing.
    """
    state: ServiceHealth | None = None
    lines: list[str] = []
    # Older replicas report only outages, and no states.
    has_states, ask_at_s = state_of(urls, name) is not None, 0.0
    while True:
        instances = view.instances
        if view.age_s < OLD_S and time.monotonic() >= ask_at_s:
            state = state_of(urls, name, OUTAGE_REFRESH_S) if has_states else None
            lines = []
            if state and (state.problems or state.failed_over_to or not instances):
                lines = state_lines(state)
            elif not instances:
                lines = outage_lines(callers_of(urls, name, OUTAGE_REFRESH_S))
            ask_at_s = time.monotonic() + OUTAGE_REFRESH_S
        yield ServiceView(
            instances, view.age_s, lines, colour_of(state) if state else "red"
        )
        time.sleep(REFRESH_S)


def _row(instance: Instance) -> tuple[object, ...]:
    return (
        instance.service_id,
        instance.address,
        instance.zone,
        instance.weight,
        *(getattr(instance, name) for name in PLAIN_NAMES),
        plain(list(instance.tags)),
        instance.registered_at,
    )
