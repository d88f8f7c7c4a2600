"""Reads and writes the file of tokens.

    [[token]]
    name = "billing"                        # the client's name in the log
    sha256 = "2cf24dba5fb0a30e26e83b2ac5…"  # of the token, which is stored nowhere
    register = ["billing", "billing-*"]
    discover = ["*"]
    lock = ["billing-nightly"]
    link = ["west"]                         # may write the copies of this datacenter
    write_keys = ["locks/billing/*"]        # see `key_patterns.py`

    [[token]]
    name = "ops"
    certificate = "spiffe://example.com/ops"  # instead: a name in its certificate
    admin = true

    [[token]]
    name = "services"
    service_account = "shop/*"                # instead: see `accounts.py`
    register = ["{name}"]

    [[token]]
    name = "team-shop"
    issuer = "company"
    group = "shop"                            # instead: see `people.py`
    register = ["shop"]

The ``*.toml`` files of a folder count as one file.

``per_second = 100`` limits the requests that each replica takes from this client. A
client that may discover a service may also send reports about calls to that service,
unless its entry has a ``report`` field.

``backup = true`` permits snapshots. As long as no entry has that field, ``discover =
["*"]`` also permits snapshots, but without the key-value store. That keeps the backup
jobs of earlier versions working.
"""

import hashlib
import re
import secrets
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import msgspec

from registry.http.access.accounts import (
    GROUPS_CLAIM,
    KUBERNETES,
    Account,
    AccountEntry,
    AccountIndex,
    Issuer,
)
from registry.http.access.entries import (
    CLUSTER_PREFIX,
    KEYS_PREFIX,
    TOKEN_PREFIX,
    certificate_name,
    grant_for,
    normalized,
)
from registry.http.access.entries import mistakes as mistakes_of
from registry.http.access.grants import PER_KEY, PER_NAME, Grant, Permission
from registry.state.catalog.tokens.entries import TokenEntry
from registry.support.parsing.spelling import Names
from registry.support.parsing.streams import read_at_most
from registry.support.parsing.text_files import decode, parse_toml, toml_texts
from registry.support.wording.redaction import HIDDEN, redact

MAX_HOLDERS = 10_000
MAX_ISSUERS = 32
# The size limit of a tokens file, or of all files in a folder together.
MAX_FILE_BYTES = 8 * 1024 * 1024
MAX_FILES = 100
# An error shows at most this many mistakes of a file.
MAX_SHOWN = 20
TOKEN_BYTES = 32
# Finds a digest even inside the pasted output of sha256sum, openssl or docker.
_DIGEST_SOMEWHERE = re.compile(r"(?<![0-9a-f])[0-9a-f]{64}(?![0-9a-f])", re.IGNORECASE)
# Matches the start of each TOML table, and captures the table's kind.
_TABLE_START = re.compile(
    r"^(?=[ \t]*\[\[[ \t]*(token|issuer)[ \t]*\]\])", re.MULTILINE
)
_ONE_BRACKET = re.compile(r"^[ \t]*\[[ \t]*(token|issuer)[ \t]*\]", re.MULTILINE)
_SEPARATORS = re.compile(r"[,\s]+")
_FIELD = re.compile(r"`\$\.(\w+)")
_EXAMPLES = {
    "admin": "true",
    "backup": "true",
    "per_second": "100",
    "name": '"billing"',
    "sha256": '"2cf24dba5fb0…"',
    "certificate": '"spiffe://example.com/ops"',
    "service_account": '"NAMESPACE/NAME"',
    "subject": '"repo:example/shop:*"',
    "group": '["team-shop"]',
    "issuer": '"NAME"',
    "scopes": '["profile", "email"]',
    "lock": '["nightly", "billing-*"]',
    "link": '["west"]',
    "read_keys": '["config/shop/*", "config/common"]',
    "write_keys": '["service/pg/*", "locks/nightly"]',
}


# Returns an account's grants, given the names of the issuers that accept it.
GrantsOfAccount = Callable[[Iterable[str], Account], list[Grant]]
_FIELDS = {
    TokenEntry: Names(TokenEntry.__struct_fields__),
    Issuer: Names(Issuer.__struct_fields__),
}


@dataclass(frozen=True, slots=True)
class Tokens:
    """The parsed tokens file: all known clients and their grants."""

    # Maps the SHA-256 digest of each token to its grant. Looking up a digest is safe
    # against timing attacks: a client cannot choose the digest of what it sends, so the
    # duration of the lookup reveals nothing about valid tokens.
    by_digest: Mapping[bytes, Grant]
    # The grants by a DNS name or URI in the client's certificate.
    by_certificate: Mapping[str, Grant]
    # If False, every client that may discover all services may also download snapshots.
    has_backup_entry: bool
    by_account: tuple[AccountEntry, ...]
    grants_of_account: GrantsOfAccount
    # The issuers in use. An issuer is in use if an entry refers to it, or if people log
    # in at it.
    issuers: tuple[Issuer, ...]
    # A hash of all clients and their permissions. Two files that differ only in
    # formatting have the same hash. Never show it to a client.
    digest: str
    # ``entries`` has the token entries that currently apply. ``declared`` has all the
    # issuers that an entry may refer to.
    entries: tuple[TokenEntry, ...]
    declared: tuple[Issuer, ...]
    has_admin_entry: bool
    # For error messages: where an administrator finds the certificates and accounts.
    listed_in: str = "the tokens file"

    @property
    def allows_cluster_tokens(self) -> bool:
        """True if the tokens file has an admin entry and a backup entry.

        Then an administrator can always get in, and backups include the cluster's
        tokens.
        """
        return self.has_admin_entry and self.has_backup_entry

    def __len__(self) -> int:
        return len(self.by_digest) + len(self.by_certificate) + len(self.by_account)

    @property
    def grants(self) -> list[Grant]:
        """What each client may do."""
        of_accounts = (entry.grant for entry in self.by_account)
        return [*self.by_digest.values(), *self.by_certificate.values(), *of_accounts]

    def of_certificate(self, names: Iterable[str]) -> Grant | None:
        """Return the grant for a client certificate that has these names.

        The first name that has an entry decides. Return None if no name has one.
        """
        found = (self.by_certificate.get(certificate_name(name)) for name in names)
        return next((grant for grant in found if grant is not None), None)


class _Document:
    """The tables of one file as they are written, and the mistakes found in them."""

    def __init__(self, text: str, prefix: str = "") -> None:
        """Parse a file. ``prefix`` is put before each error. Raises ValueError."""
        self._text, self._prefix = text, prefix
        try:
            self.tables = _tables(text)
        except ValueError as error:
            raise ValueError(f"{prefix}{error}") from None
        self.mistakes: list[tuple[str, int, str]] = []

    def each[Table: (TokenEntry, Issuer)](
        self, kind: str, struct: type[Table]
    ) -> Iterator[tuple[int, Table]]:
        """Yield each TOML table that has valid fields, together with its number."""
        for number, fields in enumerate(self.tables[kind], 1):
            try:
                yield number, convert(fields, struct)
            except ValueError as error:
                self.mistakes.append((kind, number, str(error)))

    def shown(self, kind: str, number: int, mistake: str) -> str:
        """Prefix a mistake with the line, number and name of its table."""
        text, listed, line = self._text, self.tables[kind], ""
        starts = [
            found.start() for found in _TABLE_START.finditer(text) if found[1] == kind
        ]
        # The line is known only if each table has its own [[header]]. TOML's inline
        # tables have none.
        if len(starts) == len(listed):
            line = f"line {text.count(chr(10), 0, starts[number - 1]) + 1}: "
        unnamed = KUBERNETES if kind == "issuer" else ""
        name = str(listed[number - 1].get("name", unnamed))[:100]
        return f"{self._prefix}{line}{kind} {number} ({name!r}) {mistake}"


def read(text: str) -> Tokens:
    """Parse a tokens file. Raises ValueError with one argument per mistake."""
    return _read([_Document(text)])


def _read(documents: Sequence[_Document]) -> Tokens:
    for kind, most in (("token", MAX_HOLDERS), ("issuer", MAX_ISSUERS)):
        if sum(len(document.tables[kind]) for document in documents) > most:
            raise ValueError(f"there may be at most {most} {kind}s")
    issuers = _issuers(documents)
    entries: list[TokenEntry] = []
    taken: set[tuple[str, str]] = set()
    for document in documents:
        for number, entry in document.each("token", TokenEntry):
            found = mistakes_of(entry, issuers)
            if (entry.sha256, entry.certificate) in taken:
                found.append("has the same sha256 or certificate as an earlier one")
            if not found and not entry.accounts:
                taken.add((entry.sha256, entry.certificate))
            document.mistakes += [("token", number, each) for each in found]
            entries.append(entry)
    if mistakes := [(d, mistake) for d in documents for mistake in d.mistakes]:
        shown = [document.shown(*mistake) for document, mistake in mistakes[:MAX_SHOWN]]
        if len(mistakes) > MAX_SHOWN:
            shown.append(f"and {len(mistakes) - MAX_SHOWN} more mistakes")
        raise ValueError(*shown)
    return _tokens(entries, issuers)


def _issuers(documents: Sequence[_Document]) -> dict[str, Issuer]:
    issuers: dict[str, Issuer] = {}
    for document in documents:
        for number, issuer in document.each("issuer", Issuer):
            found = list(issuer.mistakes())
            if issuers.setdefault(issuer.name, issuer) is not issuer:
                found.append("has the same name as an earlier one")
            document.mistakes += [("issuer", number, each) for each in found]
    return {KUBERNETES: Issuer()} | issuers


def _tokens(entries: Sequence[TokenEntry], issuers: Mapping[str, Issuer]) -> Tokens:
    by_certificate: dict[str, TokenEntry] = {}
    for entry in (entry for entry in entries if entry.certificate):
        name = certificate_name(entry.certificate)
        # Version 0.1.0 allowed several entries with different spellings of the same
        # certificate name. As in that version, the entry with the canonical spelling
        # wins.
        if name == entry.certificate or name not in by_certificate:
            by_certificate[name] = normalized(entry)
    others = [normalized(entry) for entry in entries if not entry.certificate]
    in_force = (*others, *by_certificate.values())
    has_backup = any(entry.backup for entry in in_force)
    grant = partial(grant_for, has_backup_entry=has_backup)
    by_account = tuple(
        AccountEntry(
            entry.issuer or KUBERNETES,
            entry.account_kind,
            entry.accounts,
            grant(entry),
        )
        for entry in others
        if entry.accounts
    )
    index = AccountIndex[Grant]()
    for entry, known in zip((e for e in others if e.accounts), by_account, strict=True):
        index.add(entry, known.grant)
    by_sha256 = {entry.sha256: grant(entry) for entry in others if entry.sha256}
    by_name = {name: grant(entry) for name, entry in by_certificate.items()}
    needed = [issuers[entry.issuer] for entry in by_account]
    needed += [issuer for issuer in issuers.values() if issuer.client_id]
    return Tokens(
        {bytes.fromhex(sha256): one for sha256, one in by_sha256.items()},
        by_name,
        has_backup,
        by_account,
        index.matching,
        tuple(dict.fromkeys(needed)),
        _digest(by_sha256, by_name, by_account, issuers),
        in_force,
        tuple(issuers.values()),
        any(entry.admin for entry in in_force),
    )


def _digest(
    by_sha256: Mapping[str, Grant],
    by_certificate: Mapping[str, Grant],
    by_account: Iterable[AccountEntry],
    issuers: Mapping[str, Issuer],
) -> str:
    """Return a hash of all clients and their permissions.

    It leaves out file paths, which differ between machines. Replicas of different
    versions compare this hash, so the way it is computed must never change.
    """
    clients = {
        _digest_row(kind, known_by, grant.name, _permitted(grant))
        for kind, grants in (("sha256", by_sha256), ("certificate", by_certificate))
        for known_by, grant in grants.items()
    }
    for entry in by_account:
        issuer, permitted = issuers[entry.issuer], _permitted(entry.grant)
        trusted = [issuer.name, issuer.url, issuer.wanted_audience]
        if issuer.naming_claim or issuer.groups_claim != GROUPS_CLAIM:
            trusted += issuer.naming_claim, issuer.groups_claim
        kind = entry.kind
        clients |= {_digest_row(kind, p, trusted, permitted) for p in entry.patterns}
    return hashlib.sha256(b"".join(sorted(clients))).hexdigest()[:32]


def _permitted(grant: Grant) -> bytes:
    permissions = {
        (r.value, name) for r, names in grant.services.items() for name in names
    }
    limit = grant.rate_limit and grant.rate_limit.per_second
    flags = grant.is_admin, grant.backs_up_by_discover
    return _digest_row(sorted(permissions), limit, flags)


def _digest_row(*values: object) -> bytes:
    return hashlib.sha256(msgspec.msgpack.encode(values)).digest()


def _tables(text: str) -> dict[str, list[dict[str, object]]]:
    """Return the tables as they are written, by kind. Raises ValueError."""
    if alone := _ONE_BRACKET.search(text):
        line = text.count("\n", 0, alone.start()) + 1
        raise ValueError(f"line {line}: write [[{alone[1]}]], with two brackets")
    tables: dict[str, list[dict[str, object]]] = {"token": [], "issuer": []}
    for kind, listed in parse_toml(text).items():
        if kind not in tables:
            raise ValueError(f"has {kind!r}, but each token begins with [[token]]")
        if not isinstance(listed, list) or not all(isinstance(e, dict) for e in listed):
            raise ValueError(f"each {kind} begins with [[{kind}]]")
        tables[kind] = listed
    return tables


def convert[Table: (TokenEntry, Issuer)](
    written: Mapping[str, object], struct: type[Table]
) -> Table:
    """Convert a TOML table, tolerating common misspellings. Raises ValueError."""
    fields: dict[str, object] = {}
    for name, value in written.items():
        meant = _FIELDS[struct].meant(name)
        if meant is None:
            near = _FIELDS[struct].nearest(name)
            hint = f": did you mean {near}?" if near else ""
            raise ValueError(f"has an unknown field {name!r}{hint}")
        if meant in fields:
            raise ValueError(f"has {meant} twice")
        if meant in ("subject", "group") and isinstance(value, str):
            value = [value]
        # A permission may be written as one string instead of a list. For services,
        # that string is split at commas and spaces below. But a key of the key-value
        # store may contain these characters, so a string of keys is never split. If it
        # has a comma or a space, it must be written as a list.
        if (
            meant in PER_KEY
            and isinstance(value, str)
            and not _SEPARATORS.search(value)
        ):
            value = [value]
        if meant in (*PER_NAME, "service_account", "scopes") and isinstance(value, str):
            value = [part for part in _SEPARATORS.split(value) if part]
        if meant == "sha256" and isinstance(value, str):
            digests = _DIGEST_SOMEWHERE.findall(value)
            value = digests[0].lower() if len(digests) == 1 else value
        fields[meant] = value
    is_token = struct is TokenEntry
    if is_token and "name" not in fields:
        raise ValueError("needs a name, for the log")
    try:
        # Not strict, so that "true" and "100" in quotes are accepted.
        return msgspec.convert(fields, struct, strict=False)
    except msgspec.ValidationError as error:
        found = _FIELD.search(str(error))
        name = found[1] if found else "name"
        example = _EXAMPLES.get(name, '["billing", "shop"]' if is_token else '"…"')
        raise ValueError(f"has a wrong {name}: write {name} = {example}") from None


def entry(
    name: str,
    permissions: Mapping[Permission, Sequence[str]],
    *,
    admin: bool,
    backup: bool = False,
    per_second: float | None = None,
) -> str:
    """Return a new entry for the tokens file, with ``%s`` in place of the digest.

    Raises ValueError like ``read``.
    """
    lines = ["", "[[token]]", f'name = "{name}"'.replace("%", "%%"), 'sha256 = "%s"']
    for permission, patterns in permissions.items():
        if patterns:
            lines.append(f"{permission} = [{toml_texts(patterns)}]".replace("%", "%%"))
    if backup:
        lines.append("backup = true")
    if admin:
        lines.append("admin = true")
    if per_second is not None:
        lines.append(f"per_second = {per_second}")
    text = "\n".join(lines) + "\n"
    read(text % ("0" * 64))
    return text


def without(text: str, name: str, *, keeps_last: bool = False) -> str:
    """Return a tokens file's text without the entries that have this name.

    The rest of the text is unchanged. Raises ValueError if there is no such entry.
    """
    parts = _TABLE_START.split(text)[::2]  # Skip the captured table kinds.
    places = [place for place, part in enumerate(parts) if name in names_in(part)]
    if not places:
        raise ValueError(f"there is no token with the name {name!r}")
    removed = set(places[:-1] if keeps_last else places)
    rest = "".join(part for place, part in enumerate(parts) if place not in removed)
    # Never write an empty file: it counts as damaged, so the former tokens would stay
    # valid.
    return (
        rest if rest.strip() else "# There are no tokens: every request is refused.\n"
    )


def names_in(text: str) -> set[str]:
    """Return the names of the entries in a valid file."""
    return {convert(fields, TokenEntry).name for fields in _tables(text)["token"]}


def mint(*, for_keys: bool = False, for_cluster: bool = False) -> tuple[str, str]:
    """Return a new token of 256 random bits, and its digest."""
    prefix = KEYS_PREFIX if for_keys else TOKEN_PREFIX
    prefix = CLUSTER_PREFIX if for_cluster else prefix
    token = prefix + secrets.token_urlsafe(TOKEN_BYTES)
    return token, digest_of(token).hex()


def digest_of(token: str) -> bytes:
    """Return a token's SHA-256, under which ``Tokens.by_digest`` has its grant."""
    return hashlib.sha256(token.encode("utf-8", "surrogateescape")).digest()


def files_in(folder: Path) -> list[Path]:
    """Return the files of tokens in a folder. Raises OSError.

    Files whose names begin with a dot are skipped, because Kubernetes and editors keep
    their own files under such names.
    """
    files = (file for file in folder.iterdir() if file.suffix == ".toml")
    return sorted(file for file in files if not file.name.startswith("."))


def read_tokens(path: Path) -> Tokens:
    """Read a file or folder. Raises one ValueError that lists all mistakes."""
    return read_files(path)[1]


def read_files(path: Path) -> tuple[dict[Path, str], Tokens]:
    """Like ``read_tokens``, but also return the text of each file."""
    texts: dict[Path, str] = {}
    documents, left_bytes, file = [], MAX_FILE_BYTES, path
    try:
        files = files_in(path) if path.is_dir() else [path]
        if not 0 < len(files) <= MAX_FILES:
            raise ValueError(
                f"is a directory with {len(files)} files *.toml, not 1 to {MAX_FILES}"
            )
        for file in files:
            with file.open("rb") as source:
                content = read_at_most(source.read, left_bytes + 1)
            if (left_bytes := left_bytes - len(content)) < 0:
                raise ValueError(f"is larger than {MAX_FILE_BYTES} bytes")
            prefix = "" if file == path else f"{file.name}: "
            texts[file] = _text(content, prefix)
            documents.append(_Document(texts[file], prefix))
        return texts, _read(documents)
    except OSError as error:
        raise ValueError(f"{file} cannot be read: {error.strerror}") from error
    except ValueError as error:
        reasons = redact("; ".join(map(str, error.args)))
        reasons = _DIGEST_SOMEWHERE.sub(HIDDEN, reasons)
        raise ValueError(f"{path}: {reasons}") from None


def _text(content: bytes, prefix: str) -> str:
    # A full disk can leave an empty file. Refuse an empty file, so that the former
    # tokens stay in use.
    if not content.strip():
        purpose = "if it has no entries" if prefix else "to refuse every request"
        raise ValueError(f"{prefix}is empty; {purpose}, write a comment into it")
    try:
        return decode(content)
    except ValueError as error:
        raise ValueError(f"{prefix}{error}") from None
