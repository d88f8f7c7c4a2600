"""The options of `registry envoy-config`."""

import ipaddress
import os
import re
import stat
import sys
from contextlib import suppress
from pathlib import Path
from typing import cast

import click

from registry.client import authorities, credentials
from registry.commands.arguments.options import Count, listen_address
from registry.commands.asking.replicas import parse_urls, program_options
from registry.commands.connect.envoy import asking
from registry.commands.connect.envoy.settings import (
    EnvoySettings,
    KeyPair,
    Replicas,
    parse_routes,
)
from registry.commands.failures import WrongSetting
from registry.commands.printing.output import json_text, note, print_json
from registry.config import parsers
from registry.config.settings import Address
from registry.support.names.addresses import host_port

_CERTIFICATE = re.compile("-+BEGIN CERTIFICATE-+[^-]+-+END CERTIFICATE-+")


@click.command("envoy-config")
@click.option(
    "--route",
    multiple=True,
    metavar="HOST/PATH=SERVICE",
    help="Be a gateway that exposes this service; may be repeated. SERVICE/ strips"
    " the path. For sticky"
    " sessions, append ;key=cookie, ;key=cookie:NAME or ;key=address, and give"
    " the service the policy consistent_hash.",
)
@click.option(
    "--listen",
    metavar="[IP:]PORT",
    help="A port alone is on loopback. Default: 8080, or 0.0.0.0:8080 with --route.",
)
@click.option("--caller", help="Its name on the map. Default: envoy, or gateway.")
@click.option("--zone", default="", help="Envoy's zone, whose instances come first.")
@click.option(
    "--certificate", nargs=2, metavar="CERT KEY", help="End TLS with these two files."
)
@click.option(
    "--sds-file",
    metavar="FILE",
    help="Also write this JSON file, by which Envoy notices a renewed --certificate.",
)
@click.option(
    "--trusted-proxies",
    type=Count(0, 10),
    default=0,
    help="How many proxies before the gateway add to X-Forwarded-For.",
)
@click.option(
    "--remove-header",
    multiple=True,
    metavar="NAME",
    help="A gateway removes this header before a policy sees it; may be repeated.",
)
@click.option(
    "--admin-port",
    type=Count(1, 65535),
    help="Open Envoy's admin page on loopback. It shows the token.",
)
@click.option(
    "--xds",
    metavar="HOST:PORT,...",
    help="Use these xDS addresses, and ask no replica. --ca-file or an https --url"
    " turns TLS on.",
)
@click.option(
    "--client-certificate",
    nargs=2,
    metavar="CERT KEY",
    help="Envoy's two files for replicas that require a certificate.",
)
@click.option(
    "--instance-ca-file",
    default="",
    metavar="FILE",
    help="The certificate authorities of https instances. Default: the system's.",
)
@click.option(
    "--max-memory-mb",
    type=Count(1, 2**20),
    default=2048,
    help="A gateway refuses calls when its heap nears this size. Default: 2048.",
)
@click.option(
    "--access-log",
    default="",
    metavar="FILE",
    help="Let Envoy append one JSON line for each call to this file; - is its stdout.",
)
@program_options
def envoy_config(
    *, route: tuple[str, ...], listen: str | None, caller: str | None, zone: str,
    certificate: tuple[str, str] | None, sds_file: str | None, trusted_proxies: int,
    admin_port: int | None, xds: str | None, client_certificate: tuple[str, str] | None,
    instance_ca_file: str, max_memory_mb: int, remove_header: tuple[str, ...],
    access_log: str, url: str, output: str,
) -> None:  # fmt: skip
    """Print a bootstrap file for Envoy, as JSON.

    Envoy then follows the services' policies, and reports its calls. Without --route,
    the Host header names the service. The file holds the token, so keep it secret.

    \b
    Examples:
      umask 077
      registry envoy-config --caller checkout > envoy.json
      registry envoy-config --route shop.example.com/api=shop > envoy.json
    """
    # Imported here, as it loads the server's code.
    from registry.commands.connect.envoy.bootstrap import bootstrap, secrets

    routes, urls = parse_routes(route), parse_urls(url)
    if sds_file and not (certificate and sds_file.endswith(".json")):
        raise WrongSetting("--sds-file needs --certificate, and must end with .json")
    for name in remove_header:
        if not (routes and re.fullmatch(r"(?ai)(?!host$)[\w.-]+", name)):
            raise WrongSetting(
                "--remove-header needs --route, and one header's name, except Host"
            )
    address = _listen(listen or ("0.0.0.0:8080" if routes else "127.0.0.1:8080"))
    try:
        authorization = _authorization()
        ca_pem = _authorities(authorities.ca_file(), authorities.CA_SETTING)
        instance_ca_pem = _authorities(instance_ca_file, "--instance-ca-file")
    except ValueError as error:
        raise WrongSetting(str(error)) from None
    if xds is None:
        replicas = asking.find_replicas(urls, has_certificate=bool(client_certificate))
        services = sorted({each.service for each in routes})
        asking.check_permissions(urls, services)
        for service in services:
            asking.check_instances(urls, service)
        for service in sorted({each.service for each in routes if each.key}):
            asking.check_stickiness(urls, service)
    else:
        given = [_address("--xds", text) for text in parsers.items(xds) or [""]]
        is_https = any(one.startswith("https:") for one in urls)
        has_tls = ca_pem or client_certificate or is_https
        replicas = Replicas(given, [each.host for each in given] if has_tls else [])
    settings = EnvoySettings(
        caller=caller or ("gateway" if routes else "envoy"),
        zone=zone,
        listen=address,
        admin_port=admin_port,
        routes=routes,
        trusted_proxies=trusted_proxies,
        removed_headers=remove_header,
        max_memory_mb=max_memory_mb,
        access_log=access_log if access_log in ("", "-") else _absolute(access_log),
        certificate=_key_pair("--certificate", certificate),
        sds_file=sds_file and _absolute(sds_file),
        replicas=replicas,
        authorization=authorization,
        ca_pem=ca_pem,
        instance_ca_pem=instance_ca_pem,
        client_certificate=_key_pair("--client-certificate", client_certificate),
    )
    if sds_file and settings.certificate:
        try:
            Path(sds_file).write_text(json_text(secrets(settings.certificate)))
        except OSError as error:
            raise WrongSetting(f"--sds-file {sds_file}: {error.strerror}") from None
    print_json(bootstrap(settings))
    with suppress(OSError):
        mode = os.fstat(sys.stdout.fileno()).st_mode
        if authorization and stat.S_ISREG(mode) and mode & stat.S_IROTH:
            note("Warning: all users can read the token in this file; use chmod 600")


def _authorization() -> str:
    from registry.http.access.logins import is_signed

    header = credentials.authorization().get("Authorization", "")
    if is_signed(header.removeprefix("Bearer ")):
        raise WrongSetting(
            "this token expires, and Envoy cannot renew it; use `registry token create`"
        )
    return header


def _authorities(file: str, setting: str) -> str:
    """Return only the certificates in a CA file, which may also hold a private key."""
    if not file:
        return ""
    authorities.trusting_setting(file, setting)
    return "\n".join(_CERTIFICATE.findall(Path(file).read_text(errors="replace")))


def _address(option: str, text: str) -> Address:
    try:
        return cast(Address, parsers.address()(text))
    except ValueError as error:
        raise WrongSetting(f"{option} {text!r}: {error}") from None


def _listen(text: str) -> Address:
    host, port = listen_address(text, "--listen")
    address = _address("--listen", host_port(host or "0.0.0.0", port))
    try:
        ipaddress.ip_address(address.host)
    except ValueError:
        raise WrongSetting(f"--listen {text!r}: Envoy needs an IP address") from None
    return address


def _key_pair(option: str, files: tuple[str, str] | None) -> KeyPair | None:
    """Pair a certificate with its private key.

    A bad file only causes a warning, because Envoy may run on another machine.
    """
    if not files:
        return None
    for file, kind in zip(files, ("CERTIFICATE", "PRIVATE KEY"), strict=True):
        try:
            if f"{kind}-----" not in Path(file).read_text(errors="replace"):
                note(f"Warning: {option} takes CERT KEY; {file} has no {kind.lower()}")
        except OSError as error:
            note(f"Warning: {option} {file}: {error.strerror}")
    return KeyPair(*map(_absolute, files))


def _absolute(file: str) -> str:
    """Make a path absolute, but keep symbolic links.

    When a certificate is renewed, the symbolic link to it gets a new target.
    """
    return str(Path(file).absolute())
