"""`registry chart-setup`: the job that runs before the Helm chart changes anything."""

import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import click

from registry.commands.failures import CommandFailed, WrongSetting
from registry.commands.operate.keygen import new_key
from registry.commands.printing.output import say
from registry.http.access import token_file
from registry.support.kubernetes.pod import Pod
from registry.support.kubernetes.secrets import ApiFailed, Secrets

# Not app.kubernetes.io/instance: Argo CD would take such a secret for its own, and
# prune it.
LABEL = "service-registry/secret-of"


@click.command("chart-setup")
@click.argument("name")
@click.option("--raft-key", metavar="SECRET", help="Create the Raft key.")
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
def chart_setup(
    name: str, *, raft_key: str | None, admin_token: str | None,
    backup_token: str | None, certificates: Sequence[tuple[str, str, str]],
    check_tokens: Path | None,
) -> None:  # fmt: skip
    """Create the missing secrets of the Helm release NAME.

    The chart runs this in a pod before each install and upgrade. It never changes a
    secret that exists.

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
    secrets = Secrets(pod, {LABEL: name})
    by_authority: dict[str, dict[str, list[str]]] = {}
    for secret, authority, hosts in certificates:
        by_authority.setdefault(authority, {})[secret] = hosts.split(",")
    try:
        if raft_key:
            _ensure(secrets, raft_key, lambda: {"raft.key": new_key().encode()})
        if admin_token:
            _ensure(secrets, admin_token, partial(_token, admin_token, is_admin=True))
        if backup_token:
            _ensure(
                secrets, backup_token, partial(_token, backup_token, is_admin=False)
            )
        for authority, wanted in by_authority.items():
            _ensure_certificates(secrets, authority, wanted)
    except ApiFailed as error:
        raise CommandFailed(str(error)) from None


def _ensure(
    secrets: Secrets, name: str, make: Callable[[], Mapping[str, bytes]]
) -> Mapping[str, bytes]:
    files = secrets.read(name)
    if files is None:
        files = secrets.create(name, make())
        say(f"created {name}")
    return files


def _token(name: str, *, is_admin: bool) -> dict[str, bytes]:
    token, digest = token_file.mint()
    # With an entry for backups, `discover = ["*"]` does not permit snapshots.
    entry = token_file.entry(name, {}, admin=is_admin, backup=True)
    return {"token": token.encode(), "tokens.toml": (entry % digest).encode()}


def _ensure_certificates(
    secrets: Secrets, authority: str, wanted: Mapping[str, Sequence[str]]
) -> None:
    """``wanted``: the hosts of each secret's certificate."""
    # Imported here, as `registry --help` loads every command.
    from registry.support.certificates.authority import (
        issue,
        missing_hosts,
        new_authority,
    )

    present = []
    for name, hosts in wanted.items():
        if (files := secrets.read(name)) is not None:
            present.append(name)
            with _blaming(name):
                if missing := missing_hosts(files, hosts):
                    raise ValueError(
                        f"its certificate does not name {', '.join(missing)}. Delete"
                        " it and run Helm again, to get a new certificate"
                    )
    if len(present) == len(wanted):
        return
    if present and secrets.read(authority) is None:
        raise CommandFailed(
            f"the secret {authority} is missing, and {present[0]} would not trust a new"
            " authority. Bring it back, or create the other certificates yourself"
        )
    signer = _ensure(secrets, authority, partial(new_authority, authority))
    with _blaming(authority):
        for name, hosts in wanted.items():
            _ensure(secrets, name, partial(issue, signer, name, hosts))


@contextmanager
def _blaming(secret: str) -> Iterator[None]:
    try:
        yield
    except ValueError as error:
        raise CommandFailed(f"the secret {secret} cannot be used: {error}") from None
