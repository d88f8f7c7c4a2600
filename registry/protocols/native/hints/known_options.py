"""Looks up the query options that each ``Endpoint`` declares, in any spelling."""

from collections.abc import Iterable
from typing import Any

from registry.protocols.native.api import ENDPOINTS
from registry.protocols.native.messages.parameters import Option
from registry.support.parsing.spelling import Names
from registry.wire.fields import other_words


class Options:
    """The query options of one API path, or of all paths together."""

    def __init__(self, taken: Iterable[object], body: object = None) -> None:
        """Index the options in ``taken``, and ignore its other items, such as headers.

        If ``body`` is a JSON schema, the names of its fields are indexed too.
        """
        self.known = {o.name: o for o in taken if isinstance(o, Option)}
        prefixes = [name for name, option in self.known.items() if option.is_prefix]
        # Options with a suffix that the client chooses, such as metadata.KEY.
        self.prefixes = Names(prefixes)
        self.names = Names(self.known.keys() - set(prefixes))
        self.other_words = other_words(list(self.known.values()))
        # Fields of the body, which have no effect in the query.
        self.fields = Names(
            body.get("properties", ()) if isinstance(body, dict) else ()
        )

    def find(self, option: str) -> Option[Any] | None:
        """Return the declaration of an option, or None if it is unknown."""
        found = self.known.get(option.partition(".")[0])
        return found if found is None or found.is_prefix == ("." in option) else None

    def is_list(self, option: str) -> bool:
        """Return True if the option may appear several times in a query."""
        found = self.find(option)
        return found is not None and found.is_list

    def meant(self, option: str) -> str | None:
        """Return the known option of which ``option`` is another spelling, or None.

        Libraries write lists as ``tag[]=a`` or ``tag[0]=a``, and objects as
        ``metadata[env]=a``. A URL that was copied from HTML has ``&amp;`` for ``&``.
        """
        name = option.removeprefix("amp;")
        base, bracket, rest = name.partition("[")
        if bracket and rest.endswith("]"):
            key = rest[:-1]
            if not key or key.isdigit():
                return self.names.meant(base)
        else:
            base, _, key = name.partition(".")
            if not key:
                return self.names.meant(name)
        prefix = self.prefixes.meant(base)
        return None if prefix is None else f"{prefix}.{key}"


BY_REQUEST = {
    request: Options(one.takes, one.body) for request, one in ENDPOINTS.items()
}
ALL = Options(row for options in BY_REQUEST.values() for row in options.known.values())
