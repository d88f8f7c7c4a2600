"""`registry keygen`: makes the shared key of a cluster's members."""

import os
import sys
from pathlib import Path

import click

from registry.commands.failures import CommandFailed


def new_key() -> str:
    """Return the content of a new key file."""
    # Imported here: other commands do not need the cluster.
    from cluster.transport.keys import generate_key

    return generate_key().strip() + "\n"


@click.command()
@click.argument("file", required=False, type=click.Path(path_type=Path))
def keygen(file: Path | None) -> None:
    """Create the Raft key, which the members of a cluster share.

    The key protects the Raft port. It is written to FILE (mode 600), or else to stdout.
    Give the same file to every member as SERVICE_REGISTRY_RAFT_KEY_FILE. To change the
    key of a running cluster, follow
    docs/operations/certificates.md#rotate-the-raft-key.

    \b
    Example:
      registry keygen raft.key
    """
    line = new_key()
    if file is None:
        if sys.stdout is None:
            raise CommandFailed("stdout is closed: nowhere to write the key")
        click.echo(line, nl=False)
        return
    try:
        # Never replace a key: the members would no longer understand each other.
        descriptor = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        try:
            with os.fdopen(descriptor, "w") as out:
                out.write(line)
                out.flush()
                os.fsync(out.fileno())
        except OSError:
            file.unlink()  # Half a key would block the next try.
            raise
    except FileExistsError:
        raise CommandFailed(f"{file} exists already; it was left as it is") from None
    except OSError as error:
        raise CommandFailed(f"{file}: {error.strerror}") from None
    click.echo(f"wrote {file}; every member needs the same file", err=True)
