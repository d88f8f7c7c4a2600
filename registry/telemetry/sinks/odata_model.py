"""Reads from an OData service's metadata how to store log entries.

Sources: OData CSDL XML 4.01, sections 5 to 13.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from urllib.parse import quote
from xml.etree import ElementTree
from xml.etree.ElementTree import Element

from registry.telemetry.sinks.entry import FIELDS, LogEntry, cut

ACTION = "ingest"
# Fields that the entity set must have.
NEEDED = ("event_id", "timestamp", "level", "service", "message")
# The only fields that the entity set's primary key may consist of. These fields never
# change.
KEYS = ("event_id", "timestamp")


@dataclass(frozen=True, slots=True)
class Model:
    """What the service's metadata says about log entries."""

    entity_set: str
    # Maps each field that has a column to the column's width in UTF-16 units, or to 0
    # if it is unlimited.
    columns: Mapping[str, int]
    # The fields of the entity set's primary key, and their types.
    key: Mapping[str, str]
    # The name of the parameter in which the action ``ingest`` takes the entries. Empty
    # if there is no such action.
    parameter: str = ""

    @property
    def missing(self) -> tuple[str, ...]:
        """Fields of an entry that have no column, and are not sent."""
        return tuple(name for name in FIELDS if name not in self.columns)

    def row(self, entry: LogEntry) -> dict[str, object]:
        """Return an entry as a row, with only the columns that the service has."""
        row: dict[str, object] = {}
        for name, width in self.columns.items():
            value = getattr(entry, name)
            is_long = width and isinstance(value, str)
            row[name] = cut(value, width) if is_long else value
        return row

    def address(self, entry: LogEntry) -> str:
        """Return the entry's path below the service's root."""
        literals = {
            # In an OData key, strings are in single quotes, but GUIDs and times are
            # not. Our values contain no quotes that would need escaping. The colons in
            # a time must be percent-encoded, because in a relative URL a colon would
            # look like the end of a scheme.
            name: f"'{value}'" if kind == "Edm.String" else value
            for name, kind in self.key.items()
            for value in [quote(str(getattr(entry, name)))]
        }
        if len(literals) == 1:
            return f"{self.entity_set}({literals['event_id']})"
        return f"{self.entity_set}({','.join(f'{n}={v}' for n, v in literals.items())})"


def parse(document: bytes, entity_set: str) -> Model:
    """Return the model of an entity set.

    Raises ValueError, with a reason for people, if it cannot store log entries.
    """
    try:
        root = ElementTree.fromstring(document)
    except ElementTree.ParseError as error:
        raise ValueError(f"the service's $metadata is not XML ({error})") from error
    if not root.get("Version", "").startswith("4"):
        raise ValueError("the service does not speak OData V4")
    sets = {e.get("Name", ""): e.get("EntityType", "") for e in _all(root, "EntitySet")}
    if entity_set not in sets:
        there = ", ".join(sorted(sets)) or "none"
        raise ValueError(f"the service has no entity set {entity_set}; it has: {there}")
    types = [*_all(root, "EntityType"), *_all(root, "ComplexType")]
    by_name = {element.get("Name", ""): element for element in types}
    entity = by_name.get(_last(sets[entity_set]), Element("EntityType"))
    properties = {e.get("Name", ""): e for e in _all(entity, "Property")}
    missing = [name for name in NEEDED if name not in properties]
    if missing:
        raise ValueError(f"{entity_set} has no {', '.join(missing)}")
    key = [e.get("Name", "") for e in _all(entity, "PropertyRef")]
    if "event_id" not in key or not set(key) <= set(KEYS):
        raise ValueError(f"the key of {entity_set} is {', '.join(key)}, not event_id")
    widths = {name: _width(e) for name, e in properties.items() if name in FIELDS}
    parameter, taken = _ingest(root, by_name)
    return Model(
        entity_set,
        {name: width for name, width in widths.items() if not taken or name in taken},
        {name: properties[name].get("Type", "") for name in key},
        parameter,
    )


def _ingest(root: Element, types: Mapping[str, Element]) -> tuple[str, set[str]]:
    """Return the parameter of the action ``ingest``, and the parameter's fields."""
    for action in _all(root, "Action"):
        if action.get("Name") != ACTION or action.get("IsBound") == "true":
            continue
        for parameter in _all(action, "Parameter"):
            kind = parameter.get("Type", "")
            element = types.get(_last(kind.removesuffix(")")))
            if kind.startswith("Collection(") and element is not None:
                fields = {e.get("Name", "") for e in _all(element, "Property")}
                if fields.issuperset(NEEDED):
                    return parameter.get("Name", ""), fields
    return "", set()


def _all(element: Element, kind: str) -> Iterator[Element]:
    """Yield the elements of a kind in any XML namespace, as those vary by version."""
    return (e for e in element.iter() if _last(e.tag, "}") == kind)


def _last(name: str, separator: str = ".") -> str:
    return name.rpartition(separator)[2]


def _width(element: Element) -> int:
    width = element.get("MaxLength", "")
    return int(width) if width.isdigit() else 0
