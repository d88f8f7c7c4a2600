"""The commands of `registry token`. With a TOKENS_FILE, `in_file` does the work."""

from collections.abc import Callable
from functools import wraps
from pathlib import Path
from typing import Any, cast

import click
import msgspec
from click.core import ParameterSource

from registry.commands.arguments.login_files import to_copy
from registry.commands.arguments.options import Seconds
from registry.commands.asking.replicas import target_options
from registry.commands.failures import CommandFailed, Unavailable, WrongSetting
from registry.commands.operate.token import in_file, permissions
from registry.commands.operate.token.asking import (
    all_tokens,
    ask_tokens,
    gaps,
    require_everywhere,
)
from registry.commands.operate.token.importing import import_
from registry.commands.operate.token.secret import (
    print_secret,
    require_stdout,
    warns_of_emptied_file,
)
from registry.commands.operate.token.words import described, print_list
from registry.commands.printing.output import json_text, note, print_json, print_result
from registry.config.parsers import items
from registry.errors import MembersUnknown, TokenConflict, UpgradePending
from registry.http.access.token_file import mint
from registry.support.parsing import scalars
from registry.wire.tokens import TokenWritten


def _expires[F: Callable[..., object]](default: str) -> Callable[[F], F]:
    return click.option(
        "--expires",
        "expires_seconds",
        type=_Lifetime(min=1),
        help=f"Its lifetime from now on, such as 90d, or never. Default: {default}.",
    )


class _Period(Seconds):
    """A duration that needs a unit.

    A user who writes 90 probably means 90 days. Reading that as 90 seconds would lock
    their clients out.
    """

    def convert(self, value: Any, *where: Any, **named: Any) -> Any:
        if scalars.number(value) or scalars.seconds(value) is None:
            self.fail(f"{value!r} is not a duration with a unit, such as 90d or 12h")
        return super().convert(value, *where, **named)


class _Lifetime(_Period):
    def convert(self, value: Any, *where: Any, **named: Any) -> Any:
        return 0 if value == "never" else super().convert(value, *where, **named)


NAME = click.option("--name", required=True, help="As `registry token list` shows it.")
ID = click.option("--id", help="Only this one of the name's entries, as listed.")


def _or_in_file[F: Callable[..., object]](
    act: Callable[..., object], *takes: str
) -> Callable[[F], F]:
    """Add the optional argument TOKENS_FILE to a command.

    If the user gives that argument, ``act`` runs instead of the command. ``takes``
    names the options that ``act`` accepts.
    """

    def decorate(in_cluster: F) -> F:
        @wraps(in_cluster)
        def either(tokens_file: Path | None, **values: object) -> object:
            if tokens_file is None:
                return in_cluster(**values)
            context = click.get_current_context()
            for option in context.command.params:
                source = context.get_parameter_source(option.name)
                if (
                    source is ParameterSource.COMMANDLINE
                    and option.name in values.keys() - takes
                ):
                    raise WrongSetting(
                        f"{option.opts[0]} is only for tokens in the cluster: leave it"
                        f" out, or leave out the file {str(tokens_file)!r}"
                    )
            return act(tokens_file, **{name: values[name] for name in takes})

        path = click.Path(path_type=Path)
        return click.argument("tokens_file", type=path, required=False)(cast(F, either))

    return decorate


@click.group(commands=[import_])
def token() -> None:
    """Manage tokens and their permissions, in the cluster or in a file.

    The tokens file turns authentication on. It needs an entry for an administrator, and
    one for backups. An administrator can keep all other tokens in the cluster.

    \b
    Examples:
      registry token create tokens.toml --name ops --admin > ops.token
      registry token create --name shop --register shop > shop.token
      registry token list
    """


@token.command(cls=permissions.RefusesExpandedStars)
@_or_in_file(in_file.create, "name", *permissions.CLEARED)
@click.option("--name", required=True, help="The token's name, as logs show it.")
@permissions.permissions_options
@_expires("never")
@click.option("--certificate", help="No secret: admit this DNS name or URI.")
@click.option(
    "--service-account",
    multiple=True,
    help="No secret: admit this Kubernetes account, as NAMESPACE/NAME.",
)
@click.option("--subject", multiple=True, help="Admit this account of --issuer.")
@click.option(
    "--group", multiple=True, help="Admit the people in this group of --issuer."
)
@click.option("--issuer", help="The name of an [[issuer]] in the replicas' file.")
@target_options
def create(url: str, output: str, **given: Any) -> None:
    """Create a token in the cluster, or in TOKENS_FILE.

    The token is printed on stdout. Only its digest is stored. In the cluster, it works
    at once at every replica.

    With TOKENS_FILE, you can give only --name and permissions. Give the same file to
    every replica; they read it again when it changes. If TOKENS_FILE is a folder, the
    entry goes into its tokens.toml.

    \b
    Examples:
      registry token create --name shop --register shop --expires 90d > shop.token
      registry token create --name pods --service-account 'shop/*' --discover '*'
      registry token create --name team --issuer company --group shop --register shop
      registry token create tokens.toml --name ops --admin > ops.token
    """
    permissions.require_a_permission()
    _refuse_empty()
    accounts = items(",".join(given["service_account"]))
    body = _named(
        given | permissions.patterns_of(given) | {"service_account": accounts}
    )
    if any(given[by] for by in ("certificate", "service_account", "subject", "group")):
        answer = ask_tokens(url, "POST", body=body)
        print_result(output, answer.body)
        written = answer.read(TokenWritten)
    else:
        try:
            written = _with_new_secret(url, output, given["name"], body)
        except CommandFailed as error:
            if not error.has_code(TokenConflict.code):
                raise
            raise error.with_hint(
                "If `>` has emptied the token's file, rotate before clients restart."
            ) from None
    note(*(f"{one.name}: {described(one)}" for one in written.tokens), *gaps(written))
    permissions.note_single_keys(given)


@token.command("list")
@_or_in_file(in_file.list_tokens)
@click.option("--name", help="Only the entries of this name.")
@target_options
def list_tokens(url: str, output: str, name: str | None) -> None:
    """Show the tokens of the cluster, or of TOKENS_FILE.

    The cluster's list includes the entries in the tokens files of all replicas. Times
    are in UTC, and a token's last use is accurate to the hour.

    \b
    Examples:
      registry token list
      registry token list tokens.toml
    """
    found = all_tokens(url, name)
    if output == "json":
        print_json(msgspec.to_builtins(found))
    else:
        print_list(found)


@token.command()
@_or_in_file(in_file.remove, "name", "keep_newest")
@NAME
@click.option(
    "--keep-newest",
    is_flag=True,
    help="Keep the token of this name that was created last. It replaces the others,"
    " and keeps their locks and sessions.",
)
@ID
@target_options
def remove(url: str, output: str, name: str, **given: Any) -> None:
    """Remove a token from the cluster, or from TOKENS_FILE.

    For a token in the cluster, the exit code is 1 if a replica may still admit the
    token. Repeat the command to check again. A token in a file is refused as soon as
    every replica has the new file, unless the token was imported into the cluster.

    \b
    Examples:
      registry token remove --name shop
      registry token remove tokens.toml --name shop
    """
    _refuse_empty()
    answer = ask_tokens(url, "DELETE", name, **_named(given))
    written = answer.read(TokenWritten)
    line = f"entries of {name} removed from the cluster: {written.removed}"
    print_result(output, answer.body, line)
    require_everywhere(
        written, "the token may still work; mend this, and remove it again"
    )


@token.command()
@NAME
@permissions.permissions_options
@click.option(
    "--without",
    multiple=True,
    type=click.Choice([field.replace("_", "-") for field in permissions.CLEARED]),
    metavar="PERMISSION",
    help="Take this away, such as register, admin or per-second; may be repeated.",
)
@click.option("--report-as-discover", is_flag=True, help="Undo --report.")
@_expires("as it is")
@ID
@target_options
def change(
    url: str, output: str, name: str, without: tuple[str, ...], **given: Any
) -> None:
    """Change the permissions or the expiry of a token in the cluster.

    Each option replaces the whole list of one permission. The secret and the other
    permissions stay. The exit code is 1 if a replica may still grant the former
    permissions.

    \b
    Examples:
      registry token change --name shop --register shop,cart
      registry token change --name shop --without policy --expires 30d
    """
    _refuse_empty()
    body = _named(given | permissions.patterns_of(given))
    for option in set(without):
        if (field := option.replace("-", "_")) in body:
            raise WrongSetting(f"--{option} contradicts --without {option}")
        body[field] = permissions.CLEARED[field]
    if body.keys() <= {"id"}:
        raise WrongSetting("name what to change: a right, --without or --expires")
    before = [one for one in all_tokens(url, name).tokens if one.source == "cluster"]
    answer = ask_tokens(url, "PATCH", name, body=body)
    written = answer.read(TokenWritten)
    lines = [f"before: {described(one)}" for one in before]
    lines += [f"after:  {described(one)}" for one in written.tokens]
    print_result(output, answer.body, *lines)
    permissions.note_single_keys(given)
    require_everywhere(written, "the change is stored, but may not hold everywhere")


@token.command()
@warns_of_emptied_file
@NAME
@click.option(
    "--overlap",
    "overlap_seconds",
    type=_Period(min=0),
    help="How long the old secret still works; 0 after a leak. Default: 7d.",
)
@_expires("as long as the old one's")
@ID
@target_options
def rotate(url: str, output: str, name: str, **given: Any) -> None:
    """Print a new secret for a token in the cluster.

    Its name, permissions, locks and sessions stay. Write the secret to a new file: `>`
    empties a file even if the command fails. With --overlap 0, the exit code is 1 if a
    replica may still admit the old secret.

    \b
    Examples:
      registry token rotate --name shop > new.token && mv new.token shop.token
      registry token rotate --name shop --overlap 0 > new.token
    """
    _refuse_empty()
    written = _with_new_secret(url, output, name, _named(given), name, "rotate")
    note(*(f"{name}: {described(one)}" for one in written.tokens))
    if given["overlap_seconds"] == 0:
        require_everywhere(written, "the old secret may still work")
    note(*gaps(written))


@token.command()
@target_options
def review(url: str, output: str) -> None:
    """Confirm that you have checked the tokens after a restore.

    A restore brings removed tokens back, and loses newer ones. First correct what
    `registry token list` shows. This command then ends the doctor's warning.

    \b
    Example:
      registry token review
    """
    answer = ask_tokens(url, "POST", "review")
    print_result(output, answer.body, "the tokens are marked as reviewed")


def _refuse_empty() -> None:
    """Reject empty option values, which usually come from an unset variable.

    An empty --id would mean all entries, and an empty value for a permission would
    leave that permission unchanged.
    """
    context = click.get_current_context()
    for option in context.command.params:
        if context.params[option.name] in ("", ("",)):
            raise WrongSetting(f"{option.opts[0]} is empty; is a shell variable unset?")


def _named(given: dict[str, Any]) -> dict[str, Any]:
    """Leave out the options that were not given. The number 0 counts as given."""
    return {k: v for k, v in given.items() if v or type(v) in (int, float)}


def _with_new_secret(
    url: str, output: str, name: str, body: dict[str, Any], *segments: str
) -> TokenWritten:
    """Create a secret, store it in the cluster, and print it.

    The command generates the secret itself, so that a retry at another replica creates
    no second token.
    """
    require_stdout()
    secret = {"secret": mint(for_cluster=True)[0]}
    remedy = f"{to_copy('token', 'rotate', '--name', name)} prints another secret"
    try:
        answer = ask_tokens(url, "POST", *segments, body=body | secret)
    except Unavailable as error:
        if error.has_code(UpgradePending.code) or error.has_code(MembersUnknown.code):
            raise
        raise error.with_hint(
            f"If the cluster has stored it anyway, {remedy}"
        ) from None
    as_json = json_text(answer.fields() | secret)
    print_secret(as_json if output == "json" else secret["secret"], remedy)
    return answer.read(TokenWritten)
