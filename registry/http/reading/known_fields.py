"""Maps the names in a JSON object to known fields, and warns about other names."""

from collections.abc import Callable

from registry.errors import InvalidField
from registry.http.reading.json_body import Fields
from registry.http.warnings import Warn, ignore
from registry.support.parsing.spelling import MAX_SEARCHED, Names
from registry.wire.fields import Table, other_words

# How much of an unknown name a warning shows.
MAX_SHOWN_CHARS = 64


class KnownFields:
    """The fields of one kind of object, with their aliases and misspellings.

    Newer clients send fields that this version does not know, so unknown fields are
    allowed.
    """

    def __init__(self, table: Table) -> None:
        self._known = frozenset(field.name for field in table)
        aliases = {alias: field.name for field in table for alias in field.aliases}
        self._names = Names(self._known, aliases)
        # Words that may mean one of our fields, but may also mean something else. Such
        # a word is not accepted in place of the field. It only causes a "did you mean"
        # warning.
        self._suggested = Names(self._known, other_words(table))

    def read[Parsed](
        self,
        sent: Fields,
        parse: Callable[[Fields], Parsed],
        warn: Warn,
        path: str = "",
    ) -> Parsed:
        """Parse an object with its fields under their documented names.

        ``path`` is prefixed to the names in errors and warnings.
        """
        if sent.keys() <= self._known:
            return parse(sent)  # The common case.
        fields, respelled = self.renamed(sent, warn, path)
        return parse_leniently(fields, respelled, parse, warn, path)

    def renamed(
        self, sent: Fields, warn: Warn, path: str = ""
    ) -> tuple[Fields, dict[str, str]]:
        """Return the known fields under their documented names.

        The second result maps each renamed field to the name that the client sent.
        """
        if sent.keys() <= self._known:
            return sent, {}
        fields = {name: value for name, value in sent.items() if name in self._known}
        respelled: dict[str, str] = {}
        unknown: dict[str, str] = {}
        searches = 0 if warn is ignore else MAX_SEARCHED
        for name, value in sent.items():
            if name in self._known or value is None:
                continue
            if (meant := self._names.meant(name)) is not None:
                if fields.get(meant) is None:
                    fields[meant], respelled[meant] = value, name
                elif value != fields[meant]:
                    warn(f"{path}{meant} was sent twice: {name} does not count")
            elif searches:
                searches -= 1
                nearest = self._suggested.meant(name) or self._names.nearest(name)
                if nearest is not None:
                    unknown[name[:MAX_SHOWN_CHARS]] = nearest
        for shown, nearest in unknown.items():
            # If the client also sent the known field ``nearest``, the unknown name is
            # not a typo for that field.
            if fields.get(nearest) is None:
                warn(f"{path}{shown} is unknown: did you mean {path}{nearest}?")
        return fields, respelled


def parse_leniently[Parsed](
    fields: Fields,
    respelled: dict[str, str],
    parse: Callable[[Fields], Parsed],
    warn: Warn,
    path: str = "",
) -> Parsed:
    """Parse, but drop respelled fields that have invalid values, with a warning.

    A respelled field is one that was sent under another name than the documented one.
    ``respelled`` maps the documented names to the names that were sent. Earlier
    versions ignored respelled fields, and so accepted the request. An invalid value in
    one of these fields must not fail the request now.
    """
    while True:
        try:
            return parse(fields)
        except InvalidField as error:
            field = error.field.removeprefix(path).partition(".")[0]
            if field not in respelled:
                raise
            warn(f"{path}{respelled.pop(field)} does not count: {error.detail}")
            del fields[field]
