"""How public names are described: one line each."""

from collections.abc import Iterable

ALWAYS = "; always there"
REQUIRED = "; required"
ONE_OF = "one of "

# Each name with its type and, after semicolons, what else holds, such as its default.
Names = dict[str, str]


def one_of(values: Iterable[str]) -> str:
    """Describe a choice; later versions may add to it."""
    return ONE_OF + "|".join(sorted(values))
