"""`registry dump`: the cluster's settings, as a file for `registry apply`."""

from collections.abc import Sequence

import click

from registry.commands.asking.replicas import parse_urls, target_options
from registry.commands.change.settings import cluster
from registry.commands.change.settings.apply import patterns_in
from registry.commands.change.settings.changes import Patterns
from registry.commands.change.settings.files import (
    MAX_BYTES,
    FileSettings,
    Reader,
    document_of,
    yaml_of,
)
from registry.commands.failures import CommandFailed, WrongSetting
from registry.commands.printing.output import json_text, note
from registry.errors import NotPermitted
from registry.state.catalog.policies.policy import DEFAULT
from registry.support.names.prefix_patterns import matches, overlaps
from registry.support.wording.enumerations import listed
from registry.sync.files.scan import MAX_NAMED


@click.command()
@click.argument("services", nargs=-1, callback=patterns_in)
@click.option(
    "--keys",
    metavar="PATTERN",
    multiple=True,
    callback=patterns_in,
    help="Add these keys with their values, as in 'config/*'. May be repeated.",
)
@target_options
def dump(
    services: tuple[str, ...], keys: tuple[str, ...], url: str, output: str
) -> None:
    """Print expectations and policies as YAML for `registry apply`.

    SERVICES are names, or prefixes with a star; the default is all. The output leaves
    out locked keys, and the traffic split of a release.

    \b
    Examples:
      registry dump > settings.yaml
      registry dump 'shop*' --keys 'config/shop/*' > shop.yaml
    """
    if Patterns.of(services).keys:
        raise WrongSetting("no service has a slash in its name; for keys, use --keys")
    urls = parse_urls(url)
    access = cluster.access_at(urls)
    if not services and (access.discover or not keys):
        services = ("*",)
    asked = Patterns(services, [one.removeprefix("/") for one in keys])
    _check_permissions("discover", access.discover, asked.services)
    _check_permissions("read_keys", access.read_keys, asked.keys)
    stored = cluster.read(urls, FileSettings(), asked)
    settings = FileSettings(
        {n: count for n, count in stored.expectations.items() if matches(services, n)},
        {
            n: p.own
            for n, p in stored.policies.items()
            if matches(services, n) and p.own != DEFAULT
        },
        {name: key.value for name, key in stored.keys.items() if not key.session},
    )
    if locked := sorted(stored.keys.keys() - settings.keys.keys()):
        note(f"registry: locked keys are left out: {listed(locked, MAX_NAMED)}")
    if keys and not stored.keys:
        note(f"registry: no key matches {listed(keys)}; a folder needs /* at its end")
    if not (keys or settings.expectations or settings.policies):
        note(f"registry: no expectation or policy matches {listed(services)}")
    click.echo(_file_of(settings, as_json=output == "json"), nl=False)


def _check_permissions(
    permission: str, granted: list[str], patterns: Sequence[str]
) -> None:
    for one in patterns:
        if not overlaps(granted, one):
            detail = f"the token needs `{permission}` for {one}"
            raise CommandFailed(detail, code=NotPermitted.code)
        if not matches(granted, one):
            note(f"registry: the token has `{permission}` for only a part of {one}")


def _file_of(settings: FileSettings, *, as_json: bool) -> bytes:
    """Serialize the settings. Raises CommandFailed if `apply` would misread them."""
    _check_size(sum(map(len, settings.keys.values())))
    document = document_of(settings)
    content = (json_text(document) + "\n" if as_json else yaml_of(document)).encode()
    _check_size(len(content))
    reader = Reader()
    reader.add("dump.json" if as_json else "dump.yaml", content)
    if reader.settings != settings:
        causes = reader.mistakes[:1] or ["YAML changes a value; use --output json"]
        raise CommandFailed(f"`registry apply` could not use this file: {causes[0]}")
    return content


def _check_size(size_bytes: int) -> None:
    if size_bytes > MAX_BYTES:
        raise CommandFailed(
            f"`registry apply` takes at most {MAX_BYTES >> 20} MiB; use narrower"
            " patterns, or `registry keys export`"
        )
