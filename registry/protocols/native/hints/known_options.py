"""The options of each request in any spelling, as `operations.py` describes them."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

import msgspec

from registry.protocols.native.openapi.operations import OPERATIONS
from registry.protocols.native.openapi.parameters import Parameter
from registry.texts.spelling import Names


@dataclass(frozen=True, slots=True)
class Options:
    """The options of one operation, or of all."""

    known: Mapping[str, Parameter]
    # Of options whose rest the client chooses, such as ``metadata`` of metadata.KEY.
    prefixes: Names
    names: Names
    # Fields of the body, which have no effect in the query.
    fields: Names

    @classmethod
    def of(cls, parameters: Iterable[Parameter], body: object = None) -> "Options":
        """Return the options among these parameters. ``body`` may be a type."""
        known = {p.name: p for p in parameters if p.where == "query"}
        prefixes = [name for name, p in known.items() if p.is_prefix]
        fields = msgspec.structs.fields(body) if isinstance(body, type) else ()
        return cls(
            known,
            Names(prefixes),
            Names(known.keys() - set(prefixes)),
            Names(field.name for field in fields),
        )

    def find(self, option: str) -> Parameter | None:
        """Return the parameter that an option belongs to."""
        found = self.known.get(option.partition(".")[0])
        return found if found is None or found.is_prefix == ("." in option) else None

    def is_list(self, option: str) -> bool:
        """Return True if the option may be there several times."""
        found = self.find(option)
        return found is not None and (
            found.is_prefix or found.schema.get("type") == "array"
        )

    def meant(self, option: str) -> str | None:
        """Return the only known option that this one can mean.

        Libraries write lists as ``tag[]=a`` or ``tag[0]=a``, and objects as
        ``metadata[env]=a``. A link that was copied from HTML has ``&amp;`` for ``&``.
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
    request: Options.of(operation.takes, operation.body)
    for operations in OPERATIONS.values()
    for request, operation in operations.items()
}
ALL = Options.of(
    parameter for options in BY_REQUEST.values() for parameter in options.known.values()
)
