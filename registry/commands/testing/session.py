"""Shared by `bench` and `drill`: permission checks, confirmation, token and Ctrl-C."""

import asyncio
import re
import signal
import sys
from collections.abc import Awaitable, Callable, Sequence

import click

from registry.client.authorities import ca_file
from registry.commands.asking.answer import GIVE_A_TOKEN
from registry.commands.asking.replicas import ask, authorization_for
from registry.commands.failures import CommandFailed, Unavailable, WrongSetting
from registry.commands.printing.output import note
from registry.loadtest.connection import Connection, Failed, Target
from registry.loadtest.drill.faults import sign_in
from registry.loadtest.instances import PREFIX
from registry.state.catalog.rules import SchemaOf
from registry.support.names.prefix_patterns import matches_tree
from registry.support.wording.enumerations import listed
from registry.wire.cluster import Access, Cluster

# The exit code of a test whose result is inconclusive.
INCONCLUSIVE = Unavailable.exit_code
NOT_CLEAN = "Some test instances could not be removed. They expire without an alert."
# The leader has a guard against mass expiry, for the case that many leases expire at
# once. From this version of the registry on, that guard ignores test instances.
IGNORES_TESTS_SINCE = (0, 7)
TOKEN_READ_EACH_S = 1.0
_PREFIX = re.compile(r"[A-Za-z0-9_][A-Za-z0-9._-]{0,63}").fullmatch
_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def shared_options[F: Callable[..., object]](command: F) -> F:
    """Add ``--prefix`` and ``--yes``."""
    prefix = click.option(
        "--prefix",
        default=PREFIX,
        show_default=True,
        help="How the names of its services begin. The token needs no others.",
    )
    yes = click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
    return prefix(yes(command))


def prepare(urls: list[str], prefix: str, permissions: Sequence[str]) -> Cluster:
    """Return the cluster's state. Raises CommandFailed unless a test can begin."""
    try:
        return _prepare(urls, prefix, permissions)
    except CommandFailed as error:
        # Exit code 1 is reserved for a failed test, so exit with code 2 instead.
        if error.exit_code == CommandFailed.exit_code:
            raise WrongSetting(error.message, error.problem) from None
        raise


def _prepare(urls: list[str], prefix: str, permissions: Sequence[str]) -> Cluster:
    if not _PREFIX(prefix):
        raise WrongSetting(
            f"--prefix {prefix!r} must be 1 to 64 letters, digits or ._-"
        )
    access = ask(urls, "GET", "/access", has="register").read(Access)
    for permission in permissions:
        if not (access.admin or matches_tree(getattr(access, permission), prefix)):
            create = f"--name loadtest --register '{prefix}*' --discover '{prefix}*'"
            raise CommandFailed(f"the token may not {permission} {prefix}*").with_hint(
                f"choose another --prefix, or: registry token create {create}"
            )
    try:
        found = [ask([u], "GET", "/cluster", has="members").read(Cluster) for u in urls]
    except Unavailable as error:
        _, *reasons = error.message.splitlines()
        lines = ("a test needs every given address, but one has failed", *reasons)
        raise Unavailable("\n".join(lines), error.problem) from None
    for status in found:
        if status.cluster_id != found[0].cluster_id:
            raise WrongSetting("the addresses belong to different clusters")
        if sign := sign_in(status):
            raise Unavailable(f"a test needs all replicas, but {sign}").with_hint(
                "try: registry doctor"
            )
    return found[0]


def confirm(status: Cluster, *lines: str, yes: bool) -> None:
    """Describe the test, warn of risks, and ask for confirmation."""
    note(*lines)
    if old := [one.node_id for one in status.members if _is_old(one.version)]:
        note(
            f"Warning: {listed(old)} may be older than 0.7.0. Such a leader counts test"
            " instances in its guard against mass expiry: they weaken that guard, and"
            " can trigger its page if this command is killed."
        )
    if status.schema < SchemaOf.service_states:
        note("Warning: until the upgrade is finalized, test services may page.")
    if not yes:
        if not sys.stdin.isatty():
            raise WrongSetting("nothing was started; to start, add --yes")
        try:
            click.confirm("Start?", abort=True, err=True)
        except click.Abort:
            raise WrongSetting("nothing was started") from None


def run[T](urls: list[str], test: Callable[[Target, asyncio.Event], Awaitable[T]]) -> T:
    """Run a test. The first Ctrl-C asks it to stop, and a second ends the process."""
    import uvloop

    from registry.support.private_apis.uvloop_repair import RepairedUvloop

    token = authorization_for(urls)

    def logins() -> dict[str, str]:
        return {url: token.header(url).get("Authorization", "") for url in urls}

    async def follow_token(target: Target) -> None:
        while True:
            await asyncio.sleep(TOKEN_READ_EACH_S)
            target.logins = logins()

    def stop(stopped: asyncio.Event) -> None:
        stopped.set()
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        note("", "Stopping, and removing the test instances ...")

    async def main() -> T:
        uses_tls = any(url.startswith("https:") for url in urls)
        target, stopped = Target(logins(), ca_file() * uses_tls), asyncio.Event()
        # Check access over the network first: ``prepare`` may have used the local
        # replica's socket, which needs no token.
        for place in range(len(urls)):
            await (connection := Connection(target, place)).ask("GET", "/cluster")
            connection.close()
        for number in _SIGNALS:
            # Ignored signals stay ignored, as under nohup.
            if signal.getsignal(number) is not signal.SIG_IGN:
                asyncio.get_running_loop().add_signal_handler(number, stop, stopped)
        following = asyncio.create_task(follow_token(target))
        try:
            return await test(target, stopped)
        finally:
            following.cancel()

    try:
        return uvloop.run(main(), loop_factory=RepairedUvloop)
    except Failed as error:
        failure = WrongSetting if error.status // 100 == 4 else Unavailable
        hint = f"; {GIVE_A_TOKEN}" * (error.status == 401)
        raise failure(f"the test could not begin: {error}{hint}") from None


def _is_old(version: str) -> bool:
    return tuple(map(int, re.findall(r"\d+", version)[:2])) < IGNORES_TESTS_SINCE
