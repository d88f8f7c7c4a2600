"""`registry keygen`: makes the Raft key, which a cluster's members share."""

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


def read_keys(raft_key_file: Path) -> str:
    """Derive the content of the read replicas' key file from the Raft key file."""
    from cluster.errors import ConfigError
    from cluster.transport.keys import key_file_text, read_keys_text

    try:
        return read_keys_text(key_file_text(raft_key_file), f"key file {raft_key_file}")
    except ConfigError as error:
        raise CommandFailed(str(error)) from None


@click.command()
@click.option(
    "--read-replicas",
    "raft_key_file",
    type=click.Path(path_type=Path),
    metavar="RAFT_KEY_FILE",
    help="Derive the read replicas' key from this Raft key. It cannot vote.",
)
@click.argument("file", required=False, type=click.Path(path_type=Path))
def keygen(file: Path | None, raft_key_file: Path | None) -> None:
    """Create the Raft key, which the members of a cluster share.

    The key protects the Raft port. It is written to FILE (mode 600), or else to stdout.
    Give the same file to every member as SERVICE_REGISTRY_RAFT_KEY_FILE. To change the
    key of a running cluster, follow
    docs/operations/certificates.md#rotate-the-raft-key.

    \b
    Examples:
      registry keygen raft.key
      registry keygen --read-replicas raft.key read.key
    """
    line = new_key() if raft_key_file is None else read_keys(raft_key_file)
    if file is None:
        if sys.stdout is None:
            raise CommandFailed("stdout is closed: nowhere to write the key")
        click.echo(line, nl=False)
        return
    try:
        # Never overwrite a Raft key: members with different Raft keys cannot connect to
        # each other.
        descriptor = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        try:
            with os.fdopen(descriptor, "w") as out:
                out.write(line)
                out.flush()
                os.fsync(out.fileno())
        except OSError:
            # Remove the partial file, or the next try would refuse to overwrite it.
            file.unlink()
            raise
    except FileExistsError:
        raise CommandFailed(f"{file} exists already; it was left as it is") from None
    except OSError as error:
        raise CommandFailed(f"{file}: {error.strerror}") from None
    user = "member" if raft_key_file is None else "read replica"
    click.echo(f"wrote {file}; every {user} needs the same file", err=True)
