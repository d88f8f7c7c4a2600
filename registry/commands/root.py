"""The table of commands."""

from collections.abc import Iterator, MutableMapping
from importlib import import_module
from typing import TYPE_CHECKING

import click

from registry.texts.redaction import redact

# The name of each command, and its ``module:variable`` in this package.
COMMANDS = {
    "breakers": "breakers:breakers",
    "callers": "callers:callers",
    "canary": "canary.command:canary",
    "certificate": "certificate:certificate",
    "chart-setup": "chart_setup:chart_setup",
    "completion": "completion:completion",
    "config": "configuration:config",
    "deregister": "registrations:deregister",
    "dev": "dev:dev",
    "dismiss": "callers:dismiss",
    "docs": "manual.command:docs",
    "doctor": "doctor:doctor",
    "drain": "registrations:drain",
    "expect": "expect:expect",
    "hana": "hana:hana",
    "history": "services:history",
    "import": "importing:import_",
    "keygen": "keygen:keygen",
    "lock": "lock:lock",
    "locks": "locks:locks",
    "machine": "machine:machine",
    "member": "member:member",
    "policy": "policy:policy",
    "recover": "snapshot:recover",
    "register": "registrations:register",
    "route": "route:route",
    "run": "run:run",
    "serve": "serve:serve",
    "services": "services:services",
    "snapshot": "snapshot:snapshot",
    "status": "status:status",
    "sync": "syncing.command:sync",
    "systemd": "systemd.command:systemd",
    "token": "token:token",
    "undrain": "registrations:undrain",
    "upgrade": "upgrade:upgrade",
    "watch": "watch:watch",
    "why": "why:why",
}

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

_WORDS = "registry.commands.root.words"


class _LazyCommands(MutableMapping[str, click.Command]):
    """The commands by name. Each is imported on first use, so that each starts fast."""

    def __init__(self) -> None:
        self._known: dict[str, str | click.Command] = dict(COMMANDS)

    def __getitem__(self, name: str) -> click.Command:
        found = self._known[name]
        if isinstance(found, str):
            module, _, variable = found.partition(":")
            found = getattr(import_module(f"registry.commands.{module}"), variable)
            assert isinstance(found, click.Command)
            self._known[name] = found
        return found

    def __setitem__(self, name: str, command: click.Command) -> None:
        self._known[name] = command

    def __delitem__(self, name: str) -> None:
        del self._known[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._known)

    def __len__(self) -> int:
        return len(self._known)


class _Commands(click.Group):
    """Says what was probably meant by a wrong beginning of the line."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        ctx.meta[_WORDS] = tuple(args)
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            message = f"No such option {error.option_name!r} here"
            before = click.UsageError(f"{message}: options go after the command.", ctx)
            raise self._explained(ctx, before) from None

    def shell_complete(
        self, ctx: click.Context, incomplete: str
    ) -> "list[CompletionItem[str]]":
        """Suggest names alone: for the help texts, all commands would be imported."""
        from click.shell_completion import CompletionItem

        names = [
            name for name in self.list_commands(ctx) if name.startswith(incomplete)
        ]
        options = click.Command.shell_complete(self, ctx, incomplete)
        return [*map(CompletionItem, names), *options]

    def invoke(self, ctx: click.Context) -> object:
        try:
            return super().invoke(ctx)
        except click.UsageError as error:
            raise self._explained(ctx, error) from None

    def _explained(
        self, ctx: click.Context, error: click.UsageError
    ) -> click.UsageError:
        """Add the line that was probably meant."""
        # Imported here, as most lines are right.
        from registry.commands.meant_line import meant_line

        is_value_wrong = isinstance(error, click.BadParameter)
        if is_value_wrong and not isinstance(error, click.MissingParameter):
            meant = None
        else:
            meant = meant_line(self, ctx.meta[_WORDS])
        # Click repeats what it was given, such as an address with a password.
        if meant is None:
            message = redact(error.format_message())
        else:
            # Click may suggest a single name.
            has_hint = bool(getattr(error, "possibilities", None))
            text = error.message if has_hint else error.format_message()
            message = f"{redact(text.rstrip('.'))}. Did you mean:\n  {redact(meant)}"
        return click.UsageError(message, error.ctx)


def _show_version(
    context: click.Context, parameter: click.Parameter, value: bool
) -> None:
    if value and not context.resilient_parsing:
        # Imported here, as to look it up takes long.
        from registry.version import VERSION

        click.echo(f"service-registry {VERSION}")
        context.exit()


@click.group(
    cls=_Commands,
    commands=_LazyCommands(),
    context_settings={"help_option_names": ["-h", "--help"]},
)
@click.option(
    "--version",
    is_flag=True,
    is_eager=True,
    expose_value=False,
    callback=_show_version,
    help="Show the version and exit.",
)
def root() -> None:
    """A clustered service registry.

    Options go after the command, as in: registry status --url http://host:8100

    Exit codes: 0 done, 1 refused, 2 wrong usage or configuration, 3 no replica could
    answer.
    """
