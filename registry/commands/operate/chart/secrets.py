"""Creates the missing secrets of a Helm release, and never changes existing ones."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial

from registry.commands.failures import CommandFailed
from registry.commands.printing.output import say
from registry.http.access import token_file
from registry.support.kubernetes.secrets import Secrets

KEY_FILE = "raft.key"


def ensure(
    secrets: Secrets, name: str, make: Callable[[], Mapping[str, bytes]]
) -> Mapping[str, bytes]:
    """Return a secret's files. If it is missing, create it from ``make()``."""
    files = secrets.read(name)
    if files is None:
        files = secrets.create(name, make())
        say(f"created {name}")
    return files


def new_token(name: str, *, is_admin: bool) -> dict[str, bytes]:
    """Return the files of a secret: a new token, and its entry for the tokens file."""
    token, digest = token_file.mint()
    # Always grant the permission `backup` explicitly. A token with `discover = ["*"]`
    # may also save snapshots, but we cannot rely on that: it loses this right as soon
    # as any entry of the tokens file has `backup`.
    entry = token_file.entry(name, {}, admin=is_admin, backup=True)
    return {"token": token.encode(), "tokens.toml": (entry % digest).encode()}


def ensure_read_key(secrets: Secrets, name: str, source: str) -> None:
    """Create the secret ``name`` with the read replicas' key, if it is missing.

    That key is derived from the Raft key, which is in the secret ``source``. Raises
    CommandFailed if the existing secret does not match the Raft key.
    """
    # Imported here, as it is slow to import and many runs do not need it.
    from cluster.errors import ConfigError
    from cluster.transport.keys import read_keys_text

    raft_keys = (secrets.read(source) or {}).get(KEY_FILE, b"").decode(errors="replace")
    try:
        accepted = read_keys_text(raft_keys, f"the secret {source}").encode()
    except ConfigError as error:
        raise CommandFailed(f"no key for read replicas can be made: {error}") from None
    held = ensure(secrets, name, lambda: {KEY_FILE: accepted}).get(KEY_FILE, b"")
    if not {*held.split()} & {*accepted.split()}:
        raise CommandFailed(
            f"the secret {name} does not belong to the Raft key in {source}. Delete it"
            " and run Helm again, to get a new key for the read replicas"
        )


def ensure_certificates(
    secrets: Secrets, authority: str, wanted: Mapping[str, Sequence[str]]
) -> None:
    """Create the missing certificates. ``wanted`` maps each secret to its hosts."""
    # Imported here, as it is slow to import and many runs do not need it.
    from registry.support.certificates.authority import (
        issue,
        missing_hosts,
        new_authority,
    )

    present = []
    for name, hosts in wanted.items():
        if (files := secrets.read(name)) is not None:
            present.append(name)
            with _errors_of_secret(name):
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
    signer = ensure(secrets, authority, partial(new_authority, authority))
    with _errors_of_secret(authority):
        for name, hosts in wanted.items():
            ensure(secrets, name, partial(issue, signer, name, hosts))


@contextmanager
def _errors_of_secret(secret: str) -> Iterator[None]:
    try:
        yield
    except ValueError as error:
        raise CommandFailed(f"the secret {secret} cannot be used: {error}") from None
