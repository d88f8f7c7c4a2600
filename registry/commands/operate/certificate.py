"""`registry certificate`: makes and renews the certificates of a cluster's replicas."""

import ipaddress
import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING

import click

from registry.commands.arguments.options import Count
from registry.commands.failures import CommandFailed, WrongSetting
from registry.commands.printing.output import say
from registry.config.parsers import items, parse_node_id
from registry.support.names.addresses import is_wildcard
from registry.support.wording.enumerations import listed

if TYPE_CHECKING:
    from registry.support.certificates.folder import Folder

DAYS = click.option(
    "--days",
    type=Count(1, 3650),
    default=365,
    show_default=True,
    help="How long new certificates are valid.",
)
# Matches a host, HOST:PORT or a URL, and captures the host.
_ADDRESS = re.compile(r"(?:https?://)?(\[.+\]|[^:/]+)(?::[0-9]+)?/?")
# Matches a DNS name. A name whose last label is a number does not match, as it is a
# mistyped IP address.
_DNS_NAME = re.compile(r"(\*\.)?([\w-]{1,63}\.)*(?![0-9]+$)[\w-]{1,63}", re.ASCII)


@click.group()
def certificate() -> None:
    """Create and renew the certificates of the replicas.

    The files are in the current folder. Keep that folder: to renew the certificates,
    you need the CA's private key, ca.key.

    \b
    Examples:
      registry certificate create a=host1 b=host2 c=host3
      registry certificate renew
    """


@certificate.command()
@click.argument("replicas", nargs=-1, required=True, metavar="ID=HOST...")
@click.option(
    "--name",
    "names",
    multiple=True,
    help="Another name or IP address that clients use, such as a load balancer's.",
)
@DAYS
def create(replicas: tuple[str, ...], names: tuple[str, ...], days: int) -> None:
    """Create ID.pem and ID.key for each replica.

    Name each replica as ID=HOST, or paste the list of peers. The certificate authority
    (CA) in ca.pem and ca.key signs the certificates. If the folder has neither file, a
    new CA is created first. A replica that has a valid certificate gets a new one only
    if you add names.

    \b
    Examples:
      registry certificate create a=host1 b=host2 c=host3
      registry certificate create a=host1 --name registry.example.com
    """
    shared = [_host(name) for name in items(",".join(names))]
    hosts = {node_id: [host, *shared] for node_id, host in _hosts(replicas).items()}
    with _current_folder() as folder:
        folder.create(hosts, timedelta(days=days))
        written = folder.save()
    if "ca.key" in written:
        say("wrote ca.pem, ca.key: a new authority, which no running cluster trusts")
    _report(folder, hosts, written)
    say(
        "Next: give each replica ca.pem and its own two files. Keep ca.key here, for"
        " renewals. See docs/operations/security.md"
    )


@certificate.command()
@DAYS
def renew(days: int) -> None:
    """Renew all certificates before they expire.

    Each replica keeps its names, and gets a new private key. The certificate authority
    stays, so clients need no change.

    \b
    Example:
      registry certificate renew
    """
    with _current_folder() as folder:
        folder.renew(timedelta(days=days))
        written = folder.save()
    _report(folder, folder.replicas, written)
    for name in folder.other_files:
        say(f"skipped {name}: not a replica's certificate from ca.pem", err=True)
    say(
        "Next: copy the files over those of each replica, and run `registry doctor`."
        " See docs/operations/security.md#renew-the-certificates"
    )


@certificate.command("add-authority")
def add_authority() -> None:
    """Begin to replace the certificate authority (CA).

    Afterwards ca.pem holds the old and a new CA, and the new one signs. The old CA's
    private key is not needed. If that key is in the folder, it is kept as old-ca.key.

    \b
    Example:
      registry certificate add-authority
    """
    with _current_folder() as folder:
        folder.add_authority()
        written = folder.save()
    say(
        f"wrote {listed(sorted(written))}: ca.pem holds the old and a new authority",
        "Next: give ca.pem to every replica and every client. Only then run `registry"
        " certificate renew`. See docs/operations/certificates.md#change-the-authority",
    )


@certificate.command("remove-old-authority")
def remove_old_authority() -> None:
    """Finish replacing the certificate authority (CA).

    Afterwards, ca.pem holds only the CA whose private key is in ca.key. Run this when
    all replicas use their renewed certificates.

    \b
    Example:
      registry certificate remove-old-authority
    """
    with _current_folder() as folder:
        folder.remove_old_authority()
        written = folder.save()
    if written:
        say(
            "wrote ca.pem: it holds only the authority of ca.key",
            "Next: give ca.pem to every replica and every client",
        )
    else:
        say("kept ca.pem: it holds no old authority")


@contextmanager
def _current_folder() -> Iterator[Folder]:
    # Imported here, as it is slow to import and many runs do not need it.
    from registry.support.certificates.folder import Folder

    try:
        yield Folder(Path.cwd())
    except ValueError as error:
        raise CommandFailed(str(error)) from None
    except OSError as error:
        place = error.filename or "the current folder"
        raise CommandFailed(f"{place}: {error.strerror}") from None


def _report(folder: Folder, ids: Iterable[str], written: list[str]) -> None:
    for node_id in ids:
        verb = "wrote" if f"{node_id}.pem" in written else "kept"
        say(f"{verb} {node_id}.pem, {node_id}.key: {folder.describe(node_id)}")
    for note in dict.fromkeys(folder.notes):
        say(f"Warning: {note}", err=True)


def _hosts(replicas: Iterable[str]) -> dict[str, str]:
    hosts: dict[str, str] = {}
    for replica in items(",".join(replicas)) or [""]:
        node_id, _, address = replica.partition("=")
        if not address:
            raise WrongSetting(f"{replica!r} must be ID=HOST, such as a=host1")
        try:
            parse_node_id(node_id)
        except ValueError as error:
            raise WrongSetting(f"the id {node_id!r} {error}") from None
        if node_id in hosts:
            raise WrongSetting(f"the id {node_id!r} is listed twice")
        hosts[node_id] = _host(address)
    return hosts


def _host(address: str) -> str:
    """Return a host for a certificate: without a port, IPv6 zone or final dot."""
    found = _ADDRESS.fullmatch(address)
    host = (found[1] if found else address).strip("[]").removesuffix(".")
    if not is_wildcard(host):
        with suppress(ValueError):
            return str(ipaddress.ip_address(host)).partition("%")[0]
        if _DNS_NAME.fullmatch(host):
            return host
    raise WrongSetting(f"{address!r} is not the name or IP address of a host")
