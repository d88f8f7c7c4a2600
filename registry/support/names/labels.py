"""The labels of an instance, such as its zone, by which callers can select it.

Each label has a row in ``LABELS``. Through that row it becomes a field of registrations
and of responses, a filter for lists and picks, a key in Consul's and Eureka's metadata,
and an option and a column of the command line. `docs/internals/development.md` lists
what else a new label needs.
"""

from typing import NamedTuple


class Label(NamedTuple):
    """One label. Registrations have an attribute of this name, empty if not set."""

    name: str
    # The help text of the label's option in `registry register` and `registry run`.
    about: str
    # The names that other software uses for this label. If a query has one of them as a
    # parameter, the registry suggests the label's name.
    other_words: tuple[str, ...] = ()


# In a pick, ``zone`` is not a filter. It names the caller's zone, whose instances are
# preferred.
ZONE = Label(
    "zone",
    "The instance's zone; callers can prefer their own.",
    ("datacenter", "dc", "region"),
)
# These labels have no special meaning: they are ordinary filters in both lists and
# picks.
PLAIN_LABELS = (Label("version", "The instance's version, shown to clients."),)
LABELS = (ZONE, *PLAIN_LABELS)

LABEL_NAMES = tuple(label.name for label in LABELS)
PLAIN_NAMES = LABEL_NAMES[1:]


def labels_of(registration: object) -> dict[str, str]:
    """Return the labels that are set, by name."""
    return {name: text for name in LABEL_NAMES if (text := getattr(registration, name))}
