"""`registry config`: checks the settings, shows their sources, and lists them all."""

import os
from pathlib import Path

import click

from registry.commands.failures import WrongSetting
from registry.commands.printing.output import (
    output_option,
    print_json,
    print_table,
    say,
)
from registry.config.load import load
from registry.config.settings import ConfigMistakes, Loaded
from registry.config.table import SETTINGS, default_of, render, value_of
from registry.support.parsing.pem_files import CERTIFICATE, require_pem
from registry.support.wording.redaction import HIDDEN, redact_all

NOT_CHECKED = (
    "not checked: whether the ports are free, whether other machines can be reached,"
    " and whether another user can read the files"
)

config_option = click.option(
    "--config",
    "config_file",
    type=click.Path(path_type=Path),
    help="JSON file; default: config/service_registry.json, if there is one.",
)


def load_or_fail(config_file: Path | None) -> Loaded:
    """Load the configuration; WrongSetting lists every mistake."""
    try:
        return load(os.environ, config_file=config_file)
    except ConfigMistakes as error:
        raise WrongSetting(_listed(error.mistakes, error.warnings)) from None


@click.group()
def config() -> None:
    """Check and show the settings that `registry serve` would use.

    \b
    Examples:
      registry config check
      registry config show
    """


@config.command()
@config_option
@click.option(
    "--allow-warnings",
    is_flag=True,
    help="Fail only if a replica could not start, or would not use a file.",
)
def check(config_file: Path | None, *, allow_warnings: bool) -> None:
    """List every mistake in the settings and their files.

    Run it as the replica's user, because it reads the files with your permissions. It
    opens no port, and connects to nothing.

    \b
    Examples:
      registry config check
      registry config check --config /etc/registry.json
    """
    loaded = load_or_fail(config_file)
    # Imported here: other commands do not need the server.
    from registry.node import health_checks, tls_and_tokens
    from registry.node.replica import unusable_files
    from registry.protocols.xds.frontend import missing_libraries

    mistakes = [
        *(() if allow_warnings else loaded.warnings),
        *unusable_files(loaded.config.cluster),
        *health_checks.unusable_files(loaded.config.health_check),
        *tls_and_tokens.unusable_files(loaded.config),
        *_unusable_authorities(loaded.config.hana.tls_ca_file),
        *missing_libraries(loaded.config),
    ]
    if mistakes:
        raise WrongSetting(_listed(mistakes, []))
    if allow_warnings:
        _print_warnings(loaded)
    click.echo("the configuration is good")
    click.echo(NOT_CHECKED, err=True)


@config.command()
@config_option
@output_option
def show(config_file: Path | None, output: str) -> None:
    """Show each value and where it comes from; secrets are hidden.

    \b
    Example:
      registry config show
    """
    loaded = load_or_fail(config_file)
    rows = shown_values(loaded)
    if output == "json":
        print_json({n: {"value": v, "source": s} for n, v, s in rows})
    else:
        # Show booleans as in the configuration file: true and false, not yes and no.
        written = [
            (n, str(v).lower() if isinstance(v, bool) else v, s) for n, v, s in rows
        ]
        print_table(("setting", "value", "source"), written)
    _print_warnings(loaded)


def _print_warnings(loaded: Loaded) -> None:
    for warning in loaded.warnings:
        say(f"warning: {warning}", err=True)


@config.command()
def reference() -> None:
    """Describe all settings, as a table in Markdown.

    \b
    Example:
      registry config reference
    """
    for line in reference_lines():
        click.echo(line)


def shown_values(loaded: Loaded) -> list[tuple[str, object, str]]:
    """Return rows of name, value and source."""
    rows = []
    for setting in SETTINGS:
        value = render(value_of(loaded.config, setting.name))
        shown = HIDDEN if setting.secret and value else redact_all(value)
        rows.append((setting.name, shown, loaded.origins[setting.name]))
    return rows


def reference_lines() -> list[str]:
    """Return the lines of the Markdown table of all settings."""
    lines = ["| file | environment | default | meaning |", "|---|---|---|---|"]
    for setting in SETTINGS:
        default = render(default_of(setting.name))
        if isinstance(default, bool):
            default = str(default).lower()
        env = f"`{setting.env}`" if setting.env else ""
        shown = f"`{default}`" if default not in ("", {}) else ""
        meaning = setting.help
        if setting.alias:
            meaning += f"; also `{setting.alias}` and `{setting.env_alias}`"
        lines.append(f"| `{setting.name}` | {env} | {shown} | {meaning} |")
    return lines


def _unusable_authorities(file: str) -> list[str]:
    if not file:
        return []
    try:
        require_pem(file, CERTIFICATE)
    except (OSError, ValueError) as error:
        reason = error.strerror if isinstance(error, OSError) else error
        return [f"hana.tls_ca_file: {file} {reason}"]
    return []


def _listed(mistakes: list[str], warnings: list[str]) -> str:
    lines = [*mistakes, *(f"(warning) {w}" for w in warnings)]
    plural = "s" if len(mistakes) > 1 else ""
    return f"{len(mistakes)} mistake{plural} in the configuration\n  " + "\n  ".join(
        lines
    )
