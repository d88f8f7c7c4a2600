"""The responses about keys and sessions."""

from msgspec import UNSET, Struct, UnsetType

from registry.wire.reading import Essential
from registry.wire.times import Time


class KeyFolder(Struct):
    """A folder, with the number of readable keys in it and in its subfolders."""

    name: str
    key_count: int
    size_bytes: int | UnsetType = UNSET


class KeyHolder(Struct):
    """The session that has locked a key."""

    id: str
    name: str
    node: str


class KeyName(Struct):
    """A key, with the size of its value."""

    name: str
    size_bytes: int
    holder: KeyHolder | UnsetType = UNSET


class Keys(Struct):
    """One part of a list of folders and keys.

    `whole` is false if there may be keys here that the client may not read.
    """

    folders: list[KeyFolder]
    keys: list[KeyName]
    whole: bool
    next: str | UnsetType = UNSET


class KeySession(Struct):
    """A session. `owner` is the name of the token that has created it.

    The reader sees the real `owner` only if the reader's token has that name, may
    discover a service of that name, or may write the session's keys. Otherwise `owner`
    is `another client`.

    The session holds `key_count` keys. `keys` has the first ten of them that the reader
    may read.
    """

    id: Essential[str]
    name: Essential[str]
    node: Essential[str]
    owner: Essential[str]
    ttl: str
    checks: list[str]
    endless: bool
    deletes_keys: Essential[bool]
    created: Essential[Time]
    keys: Essential[list[str]]
    key_count: Essential[int]


class Sessions(Struct):
    """One part of the list of sessions.

    It is empty for a client that may not read any key.
    """

    sessions: Essential[list[KeySession]]
    next: str | UnsetType = UNSET
