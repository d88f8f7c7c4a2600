"""The options of `registry systemd install` and `registry systemd backup`."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import click

from registry.commands.failures import CommandFailed, WrongSetting
from registry.commands.operate.systemd import hourly_backup, replica
from registry.commands.operate.systemd.host import Host

_FILE = click.Path(exists=True, dir_okay=False, path_type=Path)


@click.group()
def systemd() -> None:
    """Set up a replica or hourly backups on this machine.

    \b
    Examples:
      registry systemd install --node-id a --peers a=h1:8101,b=h2:8101,c=h3:8101
      registry systemd backup --url http://h1:8100
    """


@contextmanager
def _host() -> Iterator[Host]:
    """Yield the ``Host`` object through which a command changes this machine.

    An OSError about a file becomes a CommandFailed that names the file.
    """
    try:
        yield click.get_current_context().find_object(Host) or Host.local()
    except OSError as error:
        if not error.filename:
            raise
        raise CommandFailed(f"{error.filename}: {error.strerror}") from None


@systemd.command()
@click.option("--node-id", metavar="ID", help="This replica's id among the peers.")
@click.option("--peers", help="All members: a=host1:8101,b=host2:8101,c=host3:8101.")
@click.option(
    "--credentials",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="Turn on tokens and TLS with tokens.toml, ca.pem, ID.pem and ID.key from this"
    " folder. No other file is copied.",
)
@click.option("--raft-key", type=_FILE, help="The Raft key from `registry keygen`.")
@click.option(
    "--advertise",
    metavar="URL",
    help="This replica's address for clients. Default: its host in --peers.",
)
@click.option(
    "--read-replica",
    is_flag=True,
    help="Run a read replica of the peers: docs/operations/read-replicas.md.",
)
@click.option(
    "--no-start", is_flag=True, help="Do not start it yet, as before a restore."
)
def install(
    *, node_id: str | None, peers: str | None, credentials: Path | None,
    raft_key: Path | None, advertise: str | None, read_replica: bool, no_start: bool,
) -> None:  # fmt: skip
    """Run a replica on this machine, now and after each boot.

    The command needs root. It checks the settings first. Then it installs the user
    service-registry, the settings and credentials in /etc/service-registry,
    /usr/local/bin/registry, and the unit.

    A later run renews the unit, and changes only the settings that you give. It never
    restarts a running replica. See docs/operations/deployment.md#under-systemd.

    \b
    Example:
      registry systemd install --node-id a --peers a=h1:8101,b=h2:8101,c=h3:8101
    """
    changes = {replica.READ_REPLICA: "1"} if read_replica else {}
    for option, setting, value in (
        ("--node-id", replica.NODE_ID, node_id),
        ("--peers", replica.PEERS, peers),
        ("--advertise", "SERVICE_REGISTRY_ADVERTISE", advertise),
    ):
        if value is None:
            continue
        if not value.strip():
            raise WrongSetting(f"{option} is empty; is a shell variable unset?")
        changes[setting] = value
    with _host() as host:
        replica.install(host, changes, credentials, raft_key)
        replica.start(host, is_wanted=not no_start)


@systemd.command()
@click.option("--url", help="Replicas, separated by commas, tried in order.")
@click.option("--token-file", type=_FILE, help="A token with the permission `backup`.")
@click.option("--ca-file", type=_FILE, help="The replicas' certificate authority.")
def backup(url: str | None, token_file: Path | None, ca_file: Path | None) -> None:
    """Save a snapshot on this machine, now and every hour.

    The command needs root. The newest 48 snapshots stay in
    /var/backups/service-registry. The timer is enabled only if the first snapshot was
    saved. The hourly job uses its own copies of --token-file and --ca-file; the
    variables of your shell do not count.

    A later run renews the units, and changes only the settings that you give. See
    docs/operations/backups.md#every-hour.

    \b
    Example:
      registry systemd backup --url https://h1:8100 --token-file backup.token
    """
    with _host() as host:
        hourly_backup.install(host, url, token_file, ca_file)
