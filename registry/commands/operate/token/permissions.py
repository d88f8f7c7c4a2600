"""The options that set a token's permissions, in a tokens file or in the cluster."""

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import click

from registry.commands.failures import WrongSetting
from registry.commands.printing.output import note
from registry.config.parsers import items
from registry.http.access.grants import EVERY, PER_KEY, PER_NAME, Permission
from registry.support.names.prefix_patterns import prefix_of
from registry.support.parsing.text_files import toml_texts

# For each permission, and for the rate limit: the value that means "none". To remove a
# permission from a token, we set its field to this value.
CLEARED: dict[str, object] = {
    **dict.fromkeys((*PER_NAME, *PER_KEY), ()),
    Permission.BACKUP: False,
    Permission.ADMIN: False,
    "per_second": 0,
}
_OPTIONS = (
    click.option(
        "--register",
        multiple=True,
        help="Services it may register: NAME, PREFIX* or '*'.",
    ),
    click.option("--discover", multiple=True, help="Services it may look up."),
    click.option(
        "--report",
        multiple=True,
        help="Services for which it may report calls; default: those of --discover.",
    ),
    click.option(
        "--policy", multiple=True, help="Services for which it may set policies."
    ),
    click.option(
        "--lock",
        multiple=True,
        help="Locks it may hold: NAME, PREFIX* or '*'. An election needs only"
        " --register.",
    ),
    click.option(
        "--link",
        multiple=True,
        help="Datacenters whose copies it may write, with `registry sync datacenter`.",
    ),
    click.option(
        "--read-keys",
        multiple=True,
        help="A key it may read: KEY, 'PREFIX*' or '*'. Repeat the option for more.",
    ),
    click.option(
        "--write-keys",
        multiple=True,
        help="A key it may write, lock and read; likewise.",
    ),
    click.option(
        "--backup",
        is_flag=True,
        help="May save snapshots. Tokens with only --discover '*' then lose that"
        " permission.",
    ),
    click.option(
        "--admin", is_flag=True, help="All permissions, also over the cluster."
    ),
    click.option(
        "--per-second",
        type=float,
        metavar="NUMBER",
        help="Rate limit, in requests per second at each replica; default: no limit.",
    ),
)


def permissions_options[F: Callable[..., object]](command: F) -> F:
    """Add the options for a token's permissions and rate limit to a command.

    There is one option for each field of ``CLEARED``.
    """
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


class RefusesExpandedStars(click.Command):
    """A command that rejects an unquoted *, which the shell expands to file names."""

    allow_extra_args = True

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        extra = super().parse_args(ctx, args)
        if ctx.resilient_parsing:
            return extra
        file = Path(ctx.params["tokens_file"] or "").name
        if file and any(
            file in ctx.params[permission] for permission in (*PER_NAME, *PER_KEY)
        ):
            extra = [*extra, file]
        if extra:
            raise WrongSetting(
                f"{extra[0]!r} is no service: write '*' with its quotes, commas"
                " between services, and an option of its own for each key"
            )
        return []


def require_a_permission() -> None:
    """Raise WrongSetting if the command line names no permission."""
    if not any(
        click.get_current_context().params[permission] for permission in Permission
    ):
        raise WrongSetting(
            "the token needs a right: --register, --discover, … or --admin"
        )


def patterns_of(given: Mapping[str, Sequence[str]]) -> dict[Permission, Sequence[str]]:
    """Return the patterns that the options give for each permission."""
    names = {permission: items(",".join(given[permission])) for permission in PER_NAME}
    # Do not split the key patterns at commas. A key may contain a comma, like Spring's
    # config/shop,prod/.
    return {**names, **{permission: given[permission] for permission in PER_KEY}}


def note_single_keys(given: Mapping[str, Sequence[str]]) -> None:
    """Print a note for a key pattern that has no star.

    Such a pattern matches a single key, but the user often means all keys in a folder.
    """
    keys = dict.fromkeys(key for permission in PER_KEY for key in given[permission])
    for key in keys:
        if prefix_of(key) is None and (folder := f"{key}/{EVERY}") not in keys:
            note(
                f"{key!r} matches only this one key. The keys below it need {folder!r}"
            )


def as_word(pattern: str) -> str:
    """Return a pattern, in quotes if it has spaces or characters that need escapes."""
    quoted = toml_texts([pattern])
    return pattern if quoted[1:-1] == pattern and " " not in pattern else quoted
