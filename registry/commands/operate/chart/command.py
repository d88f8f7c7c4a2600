"""The `chart-setup` command. It runs all checks before it changes anything."""

import os
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import click
import msgspec

from registry.commands.failures import CommandFailed, WrongSetting
from registry.commands.operate.chart.checks import check_pods, check_settings
from registry.commands.operate.chart.read_replicas import (
    check_read_replicas,
    hand_over,
    let_members_serve,
)
from registry.commands.operate.chart.secrets import (
    KEY_FILE,
    ensure,
    ensure_certificates,
    ensure_read_key,
    new_token,
)
from registry.commands.operate.keygen import new_key
from registry.http.access import token_file
from registry.support.kubernetes.api import ApiFailed
from registry.support.kubernetes.pod import Pod
from registry.support.kubernetes.secrets import Secrets
from registry.wire.chart import VARIABLE, Change

# We use a label of our own. If a secret had the label app.kubernetes.io/instance, Argo
# CD would assume that it manages the secret, and would prune it.
LABEL = "service-registry/secret-of"


@click.command("chart-setup")
@click.argument("name")
@click.option("--raft-key", metavar="SECRET", help="Create the Raft key.")
@click.option(
    "--read-key",
    type=(str, str),
    metavar="SECRET RAFT_SECRET",
    help="Create the read replicas' key, from the Raft key.",
)
@click.option(
    "--admin-token", metavar="SECRET", help="Create a token with all permissions."
)
@click.option("--backup-token", metavar="SECRET", help="Create a token for backups.")
@click.option(
    "--certificate",
    "certificates",
    type=(str, str, str),
    multiple=True,
    metavar="SECRET AUTHORITY HOST,HOST",
    help="Create a certificate, and the secret of the CA that signs it.",
)
@click.option(
    "--check-tokens",
    type=click.Path(path_type=Path),
    help="First check this file of tokens.",
)
@click.option(
    "--hand-over",
    "hands_over",
    is_flag=True,
    help="Instead, finish an upgrade: leave the clients to the read replicas.",
)
# These two flags do nothing in this version. They are a guard against older container
# images: the chart passes them for upgrades that an older image could not carry out
# safely. Such an image does not know the flags and fails, which stops the upgrade.
@click.option("--remove-members", is_flag=True, hidden=True, expose_value=False)
@click.option("--read-replicas", is_flag=True, hidden=True, expose_value=False)
def chart_setup(
    name: str, *, raft_key: str | None, admin_token: str | None,
    backup_token: str | None, certificates: Sequence[tuple[str, str, str]],
    check_tokens: Path | None, read_key: tuple[str, str] | None, hands_over: bool,
) -> None:  # fmt: skip
    """Prepare an install or upgrade of the Helm release NAME.

    The chart runs this in a pod. It refuses wrong settings, and an upgrade that would
    stop a replica while another one is down. Then it creates the missing secrets, and
    adds or removes members. It never changes a secret that exists.

    \b
    Example:
      registry chart-setup prod --raft-key prod-raft-key
    """
    if check_tokens is not None:
        try:
            token_file.read_tokens(check_tokens)
        except ValueError as error:
            raise WrongSetting(str(error)) from None
    pod = Pod.here(os.environ)
    if pod is None:
        raise WrongSetting(
            "this command runs in a pod; see docs/operations/kubernetes.md"
        )
    change = _change()
    secrets = Secrets(pod, {LABEL: name})
    by_authority: dict[str, dict[str, list[str]]] = {}
    for secret, authority, hosts in certificates:
        by_authority.setdefault(authority, {})[secret] = hosts.split(",")
    try:
        if change and hands_over:
            hand_over(change, pod)
            return
        if change:
            check_settings(change)
            found = check_pods(change)
            if change.read_replicas:
                check_read_replicas(change, found, pod)
        if raft_key:
            ensure(secrets, raft_key, lambda: {KEY_FILE: new_key().encode()})
        if read_key:
            ensure_read_key(secrets, *read_key)
        if admin_token:
            ensure(secrets, admin_token, partial(new_token, admin_token, is_admin=True))
        if backup_token:
            ensure(
                secrets, backup_token, partial(new_token, backup_token, is_admin=False)
            )
        for authority, wanted in by_authority.items():
            ensure_certificates(secrets, authority, wanted)
        if change and change.sets_members and found.total != 0:
            # Imported here, as it is slow to import and many runs do not need it.
            from registry.commands.operate.chart.members import set_members

            set_members(change, found, pod)
        if change and change.read_replicas is not None:
            let_members_serve(change, pod)
    except ApiFailed as error:
        raise CommandFailed(str(error)) from None


def _change() -> Change | None:
    """Read the planned change from the environment.

    Returns None with an older chart, which does not pass the change.
    """
    if VARIABLE not in os.environ:
        return None
    try:
        return msgspec.json.decode(os.environ[VARIABLE], type=Change)
    except msgspec.DecodeError as error:
        raise WrongSetting(f"{VARIABLE} cannot be read: {error}") from None
