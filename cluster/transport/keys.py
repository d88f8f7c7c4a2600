"""Shared keys and the file that holds them.

Each line has one key: the prefix ``srk1:``, then 32 bytes in base64url. ``#`` starts a
comment. The prefix gives the version of the format, and lets secret scanners find a
leaked key. Errors give the line's number, never its content.

Read replicas get a read key, which begins with ``srr1:``. It is derived from a Raft
key, so the members need no second file. A read key does not reveal the Raft key.
"""

import base64
import binascii
import hashlib
import hmac
import json
import os
import stat
from dataclasses import dataclass, field
from pathlib import Path

from cluster.errors import ConfigError

PREFIX, READ_PREFIX = "srk1:", "srr1:"
READ_LABEL = b"service-registry read replicas"
SECRET_BYTES = 32
KEY_ID_BYTES = 8
MAX_KEYS = 16
MAX_FILE_BYTES = 16_384


@dataclass(frozen=True, slots=True)
class SharedKey:
    """A secret of 32 bytes. Handshakes and error messages show only its ``key_id``."""

    secret: bytes = field(repr=False)

    def __post_init__(self) -> None:
        if len(self.secret) != SECRET_BYTES:
            raise ConfigError(f"a shared key must have {SECRET_BYTES} bytes")

    @property
    def key_id(self) -> bytes:
        """The first bytes of the key's hash, which reveal nothing about the key."""
        return hashlib.sha256(self.secret).digest()[:KEY_ID_BYTES]

    def for_readers(self) -> SharedKey:
        """Derive the key for read replicas from this Raft key."""
        return SharedKey(hmac.digest(self.secret, READ_LABEL, "sha256"))


def generate_key() -> str:
    """Return a fresh key as a line of a key file."""
    return _line(PREFIX, os.urandom(SECRET_BYTES))


def read_keys_text(raft_keys: str, source: str = "the Raft key") -> str:
    """Derive the text of the read replicas' key file from the Raft key file.

    Raises ConfigError.
    """
    derived = (key.for_readers() for key in parse_keys(raft_keys, source))
    return "".join(f"{_line(READ_PREFIX, key.secret)}\n" for key in derived)


def _line(prefix: str, secret: bytes) -> str:
    return prefix + base64.urlsafe_b64encode(secret).decode().rstrip("=")


def parse_keys(text: str, source: str, prefix: str = PREFIX) -> tuple[SharedKey, ...]:
    """Return the shared keys in the text of a key file, in order.

    Raises a ConfigError that names ``source`` and the line.
    """
    keys: list[SharedKey] = []
    for number, raw in enumerate(text.splitlines(), start=1):
        line = raw.partition("#")[0].strip()
        if not line:
            continue
        key = _parse_key(line, f"{source} line {number}", prefix)
        if key in keys:
            raise ConfigError(f"{source} line {number}: this key is there twice")
        keys.append(key)
    if not keys:
        raise ConfigError(
            f"{source} holds no key; copy the file of another replica, or make one for"
            " all by `registry keygen`"
        )
    if len(keys) > MAX_KEYS:
        raise ConfigError(f"{source} holds more than {MAX_KEYS} keys")
    return tuple(keys)


def _parse_key(line: str, where: str, prefix: str) -> SharedKey:
    if prefix == READ_PREFIX and line.startswith(PREFIX):
        raise ConfigError(
            f"{where}: a read replica must not have the Raft key, with which it could"
            " vote; make its own by `registry keygen --read-replicas RAFT_KEY_FILE`"
        )
    if prefix == PREFIX and line.startswith(READ_PREFIX):
        raise ConfigError(
            f"{where}: this is a key for read replicas (SERVICE_REGISTRY_READ_REPLICA);"
            " a member needs the Raft key"
        )
    encoded = line.removeprefix(prefix)
    if encoded == line:
        raise ConfigError(f"{where}: a key begins with {prefix!r}")
    try:
        # Decode strictly: by default, the decoder skips invalid characters.
        bare = encoded.rstrip("=").encode("ascii")
        padded = bare + b"=" * (-len(bare) % 4)
        secret = base64.b64decode(padded, altchars=b"-_", validate=True)
    except binascii.Error, ValueError:
        raise ConfigError(f"{where}: the key is not base64url") from None
    if len(secret) != SECRET_BYTES:
        raise ConfigError(
            f"{where}: the key has {len(secret)} bytes instead of {SECRET_BYTES}"
        )
    return SharedKey(secret)


def exposure(mode: int, owner_uid: int, our_uid: int) -> str | None:
    """Return why a key file's permissions are too open, or None if they are not.

    Only the owner may read the file. As an exception, our group may read a file that
    root owns. Kubernetes mounts secrets that way for a non-root process, and that
    process cannot change the file's mode. PostgreSQL has the same rule.
    """
    if mode & stat.S_IRWXO:
        return "others may access it"
    given_by_root = owner_uid == 0 and our_uid != 0
    allowed_group = stat.S_IRGRP if given_by_root else 0
    if mode & stat.S_IRWXG & ~allowed_group:
        return "its group may access it"
    return None


def read_key_file(path: Path, prefix: str = PREFIX) -> tuple[SharedKey, ...]:
    """Return the keys in the file, in order.

    Raises ConfigError if the file cannot be read, is accessible to other users, or
    contains anything but keys.
    """
    return parse_keys(key_file_text(path), f"key file {path}", prefix)


def key_file_text(path: Path) -> str:
    """Return a key file's text.

    Raises ConfigError if the file is unreadable, or accessible to other users.
    """
    try:
        with path.open("rb") as file:
            status = os.fstat(file.fileno())
            problem = exposure(status.st_mode, status.st_uid, os.geteuid())
            if problem is not None:
                raise ConfigError(
                    f"key file {path} is not private: {problem}; run `chmod 600 {path}`"
                )
            content = file.read(MAX_FILE_BYTES + 1)
    except OSError as error:
        raise ConfigError(
            f"key file {path} cannot be read: {error.strerror}"
        ) from error
    if len(content) > MAX_FILE_BYTES:
        raise ConfigError(f"key file {path} is longer than {MAX_FILE_BYTES} bytes")
    try:
        # Detect the encoding: Windows shells save output as UTF-16, and editors may add
        # a byte-order mark.
        return content.decode(json.detect_encoding(content))
    except UnicodeDecodeError:
        raise ConfigError(f"key file {path} is not text") from None
