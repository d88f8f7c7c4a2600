"""The JSON of `consul kv export` and `consul kv import`, or of `/v1/kv/?recurse`."""

from base64 import b64decode, b64encode

from registry.commands.asking.keys import MAX_JSON_BYTES, StoredKey
from registry.coordination.keys.names import key_mistake
from registry.state.keys.limits import MAX_VALUE_BYTES
from registry.support.parsing.text_files import decode, parse_json

MAX_FLAGS = 2**64 - 1
TOO_LARGE = f"a value may have at most {MAX_VALUE_BYTES} bytes"
_PLACES = ("namespace", "partition")
# Fields that an import ignores, as they have a meaning only in the cluster that
# exported the key.
_IGNORED = ("createindex", "modifyindex", "lockindex", "session")


def entry_of(one: StoredKey) -> dict[str, object]:
    """Convert a key to an entry of an export file."""
    return {"key": one.key, "flags": one.flags, "value": b64encode(one.value).decode()}


def read_export(content: bytes) -> dict[str, StoredKey]:
    """Parse an export file. Raises ValueError, whose text never quotes a value."""
    if len(content) > MAX_JSON_BYTES:
        raise ValueError(f"has more than {MAX_JSON_BYTES} bytes")
    entries = parse_json(decode(content))
    if not isinstance(entries, list):
        raise ValueError("must be a JSON list, as `registry keys export` writes it")
    found: dict[str, StoredKey] = {}
    for number, entry in enumerate(entries, 1):
        try:
            one = _read_entry(entry)
        except ValueError as error:
            raise ValueError(f"entry {number}: {error}") from None
        if found.setdefault(one.key, one) != one:
            raise ValueError(f"entry {number}: the key {one.key!r} appears twice")
    return found


def _read_entry(entry: object) -> StoredKey:
    # Like Consul, ignore the case of field names, and read null as empty.
    fields = {k.lower(): v for k, v in entry.items()} if isinstance(entry, dict) else {}
    if fields.keys() - {"flags", *_PLACES, *_IGNORED} != {"key", "value"}:
        raise ValueError('it must have "key" and "value", and besides only "flags"')
    key, text, flags = fields["key"], fields["value"], fields.get("flags") or 0
    if rule := key_mistake(key) if key and isinstance(key, str) else "give a name":
        raise ValueError(f"the key {key!r:.100} is not valid: {rule}")
    for place in _PLACES:
        if fields.get(place) not in (None, "", "default"):
            raise ValueError(
                f"{key} is in the {place} {fields[place]!r:.100}, and the registry has"
                f' only "default"; give such keys a prefix, and remove their "{place}"'
            )
    if type(flags) is not int or not 0 <= flags <= MAX_FLAGS:
        raise ValueError(f"the flags of {key} must be a number from 0 to {MAX_FLAGS}")
    try:
        lines = [] if text is None else str.splitlines(text)
        value = b64decode("".join(lines), validate=True)
    except ValueError, TypeError:
        raise ValueError(f"the value of {key} must be base64") from None
    if len(value) > MAX_VALUE_BYTES:
        raise ValueError(f"{key}: {TOO_LARGE}")
    return StoredKey(key, value, flags)
