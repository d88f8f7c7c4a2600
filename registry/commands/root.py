"""The table of commands."""

from collections.abc import Iterator, MutableMapping
from importlib import import_module
from typing import TYPE_CHECKING

import click

from registry.support.wording.redaction import redact

# The name of each command, and its ``module:variable`` in this package.
COMMANDS = {
    "apply": "change.settings.apply:apply",
    "audit": "operate.audit:audit",
    "bench": "testing.bench:bench",
    "breakers": "change.breakers:breakers",
    "callers": "look.callers:callers",
    "canary": "change.canary.command:canary",
    "certificate": "operate.certificate:certificate",
    "chart-setup": "operate.chart.command:chart_setup",
    "completion": "get_started.completion:completion",
    "config": "operate.configuration:config",
    "deregister": "change.registrations:deregister",
    "dev": "get_started.dev:dev",
    "dismiss": "look.callers:dismiss",
    "docs": "get_started.manual.command:docs",
    "doctor": "diagnose.doctor.command:doctor",
    "drain": "change.registrations:drain",
    "drill": "testing.drill:drill",
    "dump": "change.settings.dump:dump",
    "envoy-config": "connect.envoy.command:envoy_config",
    "expect": "change.expect:expect",
    "hana": "operate.hana:hana",
    "history": "look.services:history",
    "import": "connect.importing:import_",
    "keygen": "operate.keygen:keygen",
    "keys": "change.keys.command:keys",
    "lock": "connect.lock:lock",
    "locks": "connect.locks:locks",
    "login": "login.command:login",
    "logout": "login.command:logout",
    "machine": "change.machine:machine",
    "member": "operate.member:member",
    "policy": "change.policy:policy",
    "proxy": "connect.proxy:proxy",
    "purge": "change.purge:purge",
    "recover": "operate.snapshot:recover",
    "register": "change.registrations:register",
    "route": "look.route:route",
    "run": "connect.run:run",
    "serve": "operate.serve:serve",
    "services": "look.services:services",
    "snapshot": "operate.snapshot:snapshot",
    "status": "diagnose.status:status",
    "sync": "connect.syncing.command:sync",
    "systemd": "operate.systemd.command:systemd",
    "token": "operate.token.command:token",
    "undrain": "change.registrations:undrain",
    "upgrade": "operate.upgrade:upgrade",
    "watch": "look.watch:watch",
    "why": "diagnose.why:why",
}

# The command list of `registry --help`, by task. The summaries are repeated here, so
# that --help imports no command. Related commands share a row, so that the list fits on
# a screen.
TASKS = {
    "Find out what is wrong": {
        "why": "Say why a service or an instance is listed, or not.",
        "doctor": "Say what is wrong with the cluster, and what to do.",
        "status": "Show the leader, and how far each replica lags.",
    },
    "Look at services": {
        "services": "List the services, or the instances of one.",
        "watch, history": "Show a service's changes live, or its past ones.",
        "callers": "Show the callers of a service, and what it calls.",
        "route": "Show which instance a call would go to.",
    },
    "Change services": {
        "register, deregister": "Add or remove an instance.",
        "purge": "Remove a leak of registrations, keys or sessions.",
        "drain, undrain": "Take an instance off the list, or put it back.",
        "machine": "List machines, or put one into maintenance.",
        "canary": "Compare the versions of a service, and release one.",
        "policy": "Show or change how calls to a service are routed.",
        "breakers": "List the circuit breakers, or set one by hand.",
        "expect": "Say how many instances a service should have.",
        "apply, dump": "Keep policies, expectations and keys in files.",
        "dismiss": "Accept that a service or its instances are gone.",
    },
    "Connect programs": {
        "run, proxy": "Keep a program registered; let it call services.",
        "lock, locks": "Run a command under a lock; show or break locks.",
        "keys": "Read and write the key-value store.",
        "envoy-config": "Set up Envoy as a proxy or as a gateway.",
        "sync, import": "List pods, containers, files or other registries.",
    },
    "Run a cluster": {
        "serve, config": "Run one replica; check its settings.",
        "systemd, chart-setup": "Set up a replica under systemd, or a Helm release.",
        "token, audit": "Manage tokens; show what they have changed.",
        "certificate, keygen": "Create the replicas' certificates and Raft key.",
        "member, upgrade": "Add or remove replicas; follow a rolling upgrade.",
        "snapshot, recover": "Save and restore backups; recover from one replica.",
        "bench, drill": "Test a cluster under load, and under faults.",
        "hana": "Set up and check the shipping of logs to SAP HANA.",
    },
    "Get started": {
        "dev": "Run a cluster on this machine, to try things out.",
        "login, logout": "Log in with your company account, or log out.",
        "docs, completion": "Search the manual; let your shell complete names.",
    },
}
_LAST_LINES = (
    "Options go after the command. `registry COMMAND --help` has examples.",
    "Exit codes: 0 done, 1 refused, 2 wrong usage, 3 no replica could answer.",
    "New here? Try `registry dev --demo`, and read the manual with `registry docs`.",
)

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

_WORDS = "registry.commands.root.words"


class _LazyCommands(MutableMapping[str, click.Command]):
    """The commands by name. Each is imported on first use, for a fast start."""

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
    """Lists the commands by task, and suggests a correction after a usage error."""

    def format_help(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        self.format_usage(ctx, formatter)
        width = max(len(names) for rows in TASKS.values() for names in rows)
        for task, rows in TASKS.items():
            with formatter.section(task):
                formatter.write_dl([(n.ljust(width), text) for n, text in rows.items()])
        formatter.write_paragraph()
        for line in _LAST_LINES:
            formatter.write_text(line)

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
    ) -> list[CompletionItem[str]]:
        """Suggest command names without help texts, to avoid importing all commands."""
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
        """Add a suggested command line to a usage error."""
        # Imported here, as it is needed only after a usage error.
        from registry.commands.arguments.meant_line import meant_line

        is_value_wrong = isinstance(error, click.BadParameter)
        if is_value_wrong and not isinstance(error, click.MissingParameter):
            meant = None
        else:
            meant = meant_line(self, ctx.meta[_WORDS])
        # Redact the message: Click quotes its input, such as an address with a
        # password.
        if meant is None:
            message = redact(error.format_message())
        else:
            # Drop Click's own suggestion of a single name, as ours replaces it.
            has_hint = bool(getattr(error, "possibilities", None))
            text = error.message if has_hint else error.format_message()
            message = f"{redact(text.rstrip('.'))}. Did you mean:\n  {redact(meant)}"
        return click.UsageError(message, error.ctx)


def _show_version(context: click.Context, _: click.Parameter, value: bool) -> None:
    if value and not context.resilient_parsing:
        # Imported here, as looking up the version is slow.
        from registry.version import VERSION

        click.echo(f"service-registry {VERSION}")
        context.exit()


@click.group(
    cls=_Commands,
    commands=_LazyCommands(),
    options_metavar="[--version]",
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
    """A clustered service registry."""
