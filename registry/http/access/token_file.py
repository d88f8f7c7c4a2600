"""Reads and writes the file of tokens.

    [[token]]
    name = "billing"                        # the client's name in the log
    sha256 = "2cf24dba5fb0a30e26e83b2ac5…"  # of the token, which is stored nowhere
    register = ["billing", "billing-*"]
    discover = ["*"]

    [[token]]
    name = "ops"
    certificate = "spiffe://example.com/ops"  # instead: a name in its certificate
    admin = true

``per_second = 100`` limits the requests that each replica takes from this client. A
client that may discover a service may also report calls to it, unless there is a
``report``.

``backup = true`` permits snapshots. While no entry has it, ``discover = ["*"]`` permits
them, too: backup jobs that were set up with an earlier version have such a token.
"""

import hashlib
import re
import secrets
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import msgspec

from registry.catalog.limits import NAME_PATTERN
from registry.http.access.grants import EVERY, PER_SERVICE, Grant, RateLimit, Right
from registry.texts.redaction import HIDDEN, redact
from registry.texts.spelling import Names
from registry.texts.text_files import decode, parse_toml

MAX_HOLDERS = 10_000
MAX_PER_SECOND = 1_000_000
MAX_FILE_BYTES = 8 * 1024 * 1024
# An error shows at most this many mistakes of a file.
MAX_SHOWN = 20
TOKEN_BYTES = 32
# Scanners for leaked secrets find tokens by this prefix.
TOKEN_PREFIX = "srt_"
_DIGEST = re.compile(r"[0-9a-f]{64}")
# Finds a digest also in the output of sha256sum, openssl and docker.
_DIGEST_SOMEWHERE = re.compile(r"(?<![0-9a-f])[0-9a-f]{64}(?![0-9a-f])", re.IGNORECASE)
# A script with an empty variable would write this digest, and every request without a
# token would match it.
_DIGEST_OF_NOTHING = hashlib.sha256().hexdigest()
# A service's name, or the beginning of a name with a star.
_PATTERN = re.compile(rf"{NAME_PATTERN}\*?|\*")
# The prefix that OpenSSL prints in front of a name.
_KIND = re.compile(r"^(DNS|URI):\s*", re.IGNORECASE)
# The start of each entry.
_EACH = re.compile(r"^(?=[ \t]*\[\[[ \t]*token[ \t]*\]\])", re.MULTILINE)
_NAME = re.compile(r"[^\x00-\x1f\x7f\"\\]{1,100}")
_ONE_BRACKET = re.compile(r"^[ \t]*\[[ \t]*token[ \t]*\]", re.MULTILINE)
_FIELD = re.compile(r"`\$\.(\w+)")
_EXAMPLES = {
    "admin": "true",
    "backup": "true",
    "per_second": "100",
    "name": '"billing"',
    "sha256": '"2cf24dba5fb0…"',
    "certificate": '"spiffe://example.com/ops"',
}


class _TokenEntry(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    name: str
    sha256: str = ""
    certificate: str = ""
    register: tuple[str, ...] = ()
    discover: tuple[str, ...] = ()
    report: tuple[str, ...] | None = None
    policy: tuple[str, ...] = ()
    backup: bool = False
    admin: bool = False
    per_second: float | None = None


_FIELDS = Names(_TokenEntry.__struct_fields__)


@dataclass(frozen=True, slots=True)
class Tokens:
    """All clients that may do something."""

    # By the SHA-256 of their tokens.
    by_digest: Mapping[bytes, Grant]
    # By a DNS name or URI in their certificates.
    by_certificate: Mapping[str, Grant]
    # If False, every client that may discover all services gets snapshots.
    has_backup_entry: bool

    def __len__(self) -> int:
        return len(self.by_digest) + len(self.by_certificate)

    @property
    def grants(self) -> list[Grant]:
        """What each client may do."""
        return [*self.by_digest.values(), *self.by_certificate.values()]

    def of_token(self, token: str) -> Grant | None:
        """Return what a token permits; None: it is unknown.

        The look-up uses the digest, which a client cannot choose. So its duration
        reveals nothing about valid tokens.
        """
        return self.by_digest.get(_digest(token))

    def of_certificate(self, names: Iterable[str]) -> Grant | None:
        """Return what the first known name permits; None: none is known."""
        found = (self.by_certificate.get(certificate_name(name)) for name in names)
        return next((grant for grant in found if grant is not None), None)


def certificate_name(text: str) -> str:
    """Return one form for all spellings of a DNS name or URI in a certificate.

    >>> certificate_name("DNS:Ops.Example.com.")
    'ops.example.com'
    """
    text = _KIND.sub("", text.strip())
    return text if "://" in text else text.lower().rstrip(".")


def read(text: str) -> Tokens:
    """Parse the file. Raises ValueError with one argument per mistake."""
    listed = _listed(text)
    if len(listed) > MAX_HOLDERS:
        raise ValueError(f"there may be at most {MAX_HOLDERS} tokens")
    mistakes: list[tuple[int, str]] = []
    by_digest: dict[bytes, _TokenEntry] = {}
    by_certificate: dict[str, _TokenEntry] = {}
    certificates: set[str] = set()
    for number, fields in enumerate(listed, 1):
        try:
            entry = _entry(fields)
        except ValueError as error:
            mistakes.append((number, str(error)))
            continue
        found = _mistakes(entry)
        digest = b"" if found else bytes.fromhex(entry.sha256)
        written = entry.certificate
        certificate = certificate_name(written)
        if digest in by_digest or written in certificates:
            found.append("has the same sha256 or certificate as an earlier one")
        if found:
            mistakes += [(number, each) for each in found]
        elif digest:
            by_digest[digest] = entry
        else:
            certificates.add(written)
            # Version 0.1.0 took several spellings of a name, and the usual spelling
            # won.
            if written == certificate or certificate not in by_certificate:
                by_certificate[certificate] = entry
    if mistakes:
        raise ValueError(*_shown(mistakes, listed, text))
    has_backup = any(e.backup for e in (*by_digest.values(), *by_certificate.values()))
    grant = partial(_grant, has_backup_entry=has_backup)
    return Tokens(
        {key: grant(entry) for key, entry in by_digest.items()},
        {key: grant(entry) for key, entry in by_certificate.items()},
        has_backup,
    )


def _listed(text: str) -> list[dict[str, object]]:
    """Return the entries as they are written. Raises ValueError."""
    if alone := _ONE_BRACKET.search(text):
        line = text.count("\n", 0, alone.start()) + 1
        raise ValueError(f"line {line}: write [[token]], with two brackets")
    document = parse_toml(text)
    for name in document:
        if name != "token":
            raise ValueError(f"has {name!r}, but each token begins with [[token]]")
    listed = document.get("token", [])
    if not isinstance(listed, list) or not all(isinstance(e, dict) for e in listed):
        raise ValueError("each token begins with [[token]]")
    return listed


def _entry(written: Mapping[str, object]) -> _TokenEntry:
    """Return the entry that was meant. Raises ValueError."""
    fields: dict[str, object] = {}
    for name, value in written.items():
        meant = _FIELDS.meant(name)
        if meant is None:
            near = _FIELDS.nearest(name)
            hint = f": did you mean {near}?" if near else ""
            raise ValueError(f"has an unknown field {name!r}{hint}")
        if meant in fields:
            raise ValueError(f"has {meant} twice")
        if meant in PER_SERVICE and isinstance(value, str):
            value = [part for part in re.split(r"[,\s]+", value) if part]
        if meant == "sha256" and isinstance(value, str):
            digests = _DIGEST_SOMEWHERE.findall(value)
            value = digests[0].lower() if len(digests) == 1 else value
        fields[meant] = value
    if "name" not in fields:
        raise ValueError("needs a name, for the log")
    try:
        # Not strict: "true" and "100" in quotes are clear, too.
        return msgspec.convert(fields, _TokenEntry, strict=False)
    except msgspec.ValidationError as error:
        found = _FIELD.search(str(error))
        name = found[1] if found else "name"
        example = _EXAMPLES.get(name, '["billing", "shop"]')
        raise ValueError(f"has a wrong {name}: write {name} = {example}") from None


def _shown(
    mistakes: list[tuple[int, str]], listed: list[dict[str, object]], text: str
) -> list[str]:
    """Put the line, number and name of its entry before each mistake."""
    starts = [found.start() for found in _EACH.finditer(text)]
    shown = []
    for number, mistake in mistakes[:MAX_SHOWN]:
        line = ""
        if len(starts) == len(listed):  # Else they are written in another way.
            line = f"line {text.count(chr(10), 0, starts[number - 1]) + 1}: "
        name = str(listed[number - 1].get("name", ""))[:100]
        shown.append(f"{line}token {number} ({name!r}) {mistake}")
    if len(mistakes) > MAX_SHOWN:
        shown.append(f"and {len(mistakes) - MAX_SHOWN} more mistakes")
    return shown


def entry(
    name: str,
    rights: Mapping[Right, Sequence[str]],
    *,
    admin: bool,
    backup: bool = False,
    per_second: float | None = None,
) -> str:
    """Return a new entry for the file, with ``%s`` in place of the digest.

    Raises ValueError like ``read``.
    """
    lines = ["", "[[token]]", f'name = "{name}"'.replace("%", "%%"), 'sha256 = "%s"']
    for right, patterns in rights.items():
        if patterns:
            quoted = ", ".join(f'"{pattern}"' for pattern in patterns)
            lines.append(f"{right} = [{quoted}]")
    if backup:
        lines.append("backup = true")
    if admin:
        lines.append("admin = true")
    if per_second is not None:
        lines.append(f"per_second = {per_second}")
    text = "\n".join(lines) + "\n"
    read(text % ("0" * 64))
    return text


def without(text: str, name: str) -> str:
    """Return the file without the entries of a name; the rest stays as it is.

    Raises ValueError if there is no such entry.
    """
    parts = _EACH.split(text)
    kept = [
        part for part in parts if all(_entry(one).name != name for one in _listed(part))
    ]
    if len(kept) == len(parts):
        raise ValueError(f"there is no token with the name {name!r}")
    rest = "".join(kept)
    # An empty file counts as damaged, and the former tokens would stay valid.
    return (
        rest if rest.strip() else "# There are no tokens: every request is refused.\n"
    )


def mint() -> tuple[str, str]:
    """Return a new token of 256 random bits, and its digest for the file."""
    token = TOKEN_PREFIX + secrets.token_urlsafe(TOKEN_BYTES)
    return token, _digest(token).hex()


def _digest(token: str) -> bytes:
    return hashlib.sha256(token.encode("utf-8", "surrogateescape")).digest()


def _mistakes(of: _TokenEntry) -> list[str]:
    found: list[str] = []
    if _NAME.fullmatch(of.name) is None:
        found.append("needs a name of 1 to 100 characters, for the log")
    if bool(of.sha256) == bool(of.certificate):
        found.append("needs either sha256 or certificate")
    elif of.sha256.startswith(TOKEN_PREFIX):
        found.append(
            "has the token itself as its sha256: anyone who read this file can use it,"
            " so remove it and make another one with `registry token create`"
        )
    elif of.sha256 and _DIGEST.fullmatch(of.sha256) is None:
        found.append("has a sha256 that is not 64 hexadecimal digits")
    elif of.sha256 == _DIGEST_OF_NOTHING:
        found.append("has the sha256 of an empty text")
    if of.per_second is not None and not 0 < of.per_second <= MAX_PER_SECOND:
        found.append(f"needs a per_second above 0 and up to {MAX_PER_SECOND}, or none")
    for right in PER_SERVICE:
        for pattern in getattr(of, right) or ():
            if _PATTERN.fullmatch(pattern) is None:
                rule = f"use the name of a service, or the start of one and {EVERY}"
                found.append(f"has {right} = {pattern!r}: {rule}")
    return found


def _grant(of: _TokenEntry, *, has_backup_entry: bool) -> Grant:
    may_back_up = of.backup if has_backup_entry else EVERY in of.discover
    report = of.discover if of.report is None else of.report
    services = {
        Right.REGISTER: of.register,
        Right.DISCOVER: of.discover,
        Right.REPORT: report,
        Right.POLICY: of.policy,
        Right.BACKUP: (EVERY,) if may_back_up else (),
    }
    rate_limit = None if of.per_second is None else RateLimit(of.per_second)
    return Grant(of.name, services, is_admin=of.admin, rate_limit=rate_limit)


def read_tokens(file: Path) -> Tokens:
    """Read a file of tokens. Raises ValueError with all mistakes in its text."""
    return read_file(file)[1]


def read_file(file: Path) -> tuple[str, Tokens]:
    """Return the text of a file, too. Raises ValueError like ``read_tokens``."""
    try:
        with file.open("rb") as source:
            content = source.read(MAX_FILE_BYTES + 1)
        if len(content) > MAX_FILE_BYTES:
            raise ValueError(f"is larger than {MAX_FILE_BYTES} bytes")
        if not content.strip():  # A full disk leaves such a file: keep the tokens.
            raise ValueError(
                "is empty; to refuse every request, write a comment into it"
            )
        text = decode(content)
        return text, read(text)
    except OSError as error:
        raise ValueError(f"{file} cannot be read: {error.strerror}") from error
    except ValueError as error:
        reasons = redact("; ".join(map(str, error.args)))
        reasons = _DIGEST_SOMEWHERE.sub(HIDDEN, reasons)
        raise ValueError(f"{file}: {reasons}") from None
