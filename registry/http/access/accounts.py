"""The entries that name accounts of an issuer. Pure.

An account is a ServiceAccount of Kubernetes, or another subject of an OIDC issuer. It
gets the rights of all entries that match it.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import msgspec

from registry.http.access.grants import Grant, RateLimit, Right
from registry.http.access.patterns import Patterns
from registry.state.catalog.tokens.entries import TokenEntry

# The issuer of entries that name none. By default it is the replica's own cluster.
KUBERNETES = "kubernetes"
AUDIENCE = "service-registry"
# Kubernetes writes this and NAMESPACE:NAME into the claim `sub`.
ACCOUNT_PREFIX = "system:serviceaccount:"
ACCOUNT_PATTERN = re.compile(r"[a-z0-9*-]{1,63}/[a-z0-9*.-]{1,253}")
_ACCOUNT = re.compile(ACCOUNT_PREFIX + r"([a-z0-9-]{1,63}):([a-z0-9.-]{1,253})")
_ISSUER_NAME = re.compile(r"[A-Za-z0-9._-]{1,63}")
_HTTPS = re.compile(r"https://[^\s/@?#]+(/\S*)?")
# A namespace contains none of . _ : ~, so these characters show where it ends.
_NAMESPACE_FIRST = re.compile(r"[^{]*\{namespace\}[a-z0-9-]*([._:~].*)?")
_NAMESPACE_LAST = re.compile(r".*[._:~][a-z0-9-]*\{namespace\}[^{*]*")


class KeySource(NamedTuple):
    """Where keys come from."""

    url: str
    keys_url: str
    keys_file: str


class Issuer(msgspec.Struct, frozen=True):
    """A table ``[[issuer]]``."""

    name: str = KUBERNETES
    # The claim `iss`. Empty: the API server of the replica's pod says it.
    url: str = ""
    audience: str = AUDIENCE
    # Either one replaces the discovery of the keys.
    keys_url: str = ""
    keys_file: str = ""
    # For the requests to `url` and `keys_url`.
    ca_file: str = ""
    token_file: str = ""

    @property
    def source(self) -> KeySource:
        return KeySource(self.url, self.keys_url, self.keys_file)

    def mistakes(self) -> Iterator[str]:
        if not _ISSUER_NAME.fullmatch(self.name):
            yield "needs a name of 1 to 63 letters, digits, dots and dashes"
        if not self.url and self.name != KUBERNETES:
            yield (
                "needs a url, as in the claim iss of its tokens; for the replica's own"
                " cluster, leave out the name, too"
            )
        if not self.audience:
            yield "has an empty audience"
        if self.keys_url and self.keys_file:
            yield "needs either keys_url or keys_file"
        fetched = self.keys_url or ("" if self.keys_file else self.url)
        if fetched and not is_https(fetched):
            field = "keys_url" if self.keys_url else "url"
            yield f"needs a {field} that begins with https:// and has no password"
        if not fetched and (self.ca_file or self.token_file):
            yield "has ca_file or token_file, but fetches nothing from url or keys_url"
        for field in ("keys_file", "ca_file", "token_file"):
            if getattr(self, field)[:1] not in ("", "/"):
                yield f"needs an absolute path as its {field}"


def is_https(url: str) -> bool:
    """True if keys may be fetched from this URL."""
    return _HTTPS.fullmatch(url) is not None


class Account(NamedTuple):
    """The subject of a token. Only a ServiceAccount has a namespace."""

    namespace: str
    name: str

    @classmethod
    def of(cls, subject: str) -> Account:
        found = _ACCOUNT.fullmatch(subject)
        return cls(found[1], found[2]) if found else cls("", subject)

    def __str__(self) -> str:
        return f"{self.namespace}/{self.name}" if self.namespace else self.name

    def fill_in(self, pattern: str) -> str:
        """Replace the placeholders in one of the services of a right."""
        pattern = pattern.replace("{namespace}", self.namespace)
        return pattern.replace("{name}", self.name)


@dataclass(frozen=True, slots=True)
class AccountEntry:
    """An entry with ``service_account`` or ``subject``."""

    issuer: str
    is_for_service_accounts: bool
    patterns: tuple[str, ...]
    # Its services may contain placeholders.
    grant: Grant


class AccountIndex[T]:
    """Finds the entries that match an account, however many others there are."""

    def __init__(self) -> None:
        self._values: list[T] = []
        # By issuer, and by whether they are for ServiceAccounts.
        self._patterns: defaultdict[tuple[str, bool], Patterns] = defaultdict(Patterns)

    def __len__(self) -> int:
        return len(self._values)

    def add(self, entry: TokenEntry, value: T) -> None:
        """Add an entry, for which ``matching`` returns ``value``."""
        kind = entry.issuer or KUBERNETES, bool(entry.service_account)
        for pattern in entry.accounts:
            self._patterns[kind].add(pattern, len(self._values))
        self._values.append(value)

    def matching(self, issuers: Iterable[str], account: Account) -> list[T]:
        """Return the values of the matching entries, in the order of ``add``."""
        numbers: set[int] = set()
        for issuer in issuers:
            if patterns := self._patterns.get((issuer, bool(account.namespace))):
                numbers.update(patterns.matching(str(account)))
        return [self._values[number] for number in sorted(numbers)]


def is_confined(pattern: str) -> bool:
    """True if accounts of two namespaces never get the same service from this.

    ``{namespace}-{name}`` is not: it gives a-b-c to both a-b/c and a/b-c.
    """
    return any(form.fullmatch(pattern) for form in (_NAMESPACE_FIRST, _NAMESPACE_LAST))


def joined(client: str, account: Account, grants: Sequence[Grant]) -> Grant:
    """Return the sum of the rights of entries, with the highest limit that is set."""

    def services(right: Right) -> tuple[str, ...]:
        patterns = (pattern for grant in grants for pattern in grant.services[right])
        return tuple(dict.fromkeys(map(account.fill_in, patterns)))

    limits = [grant.rate_limit.per_second for grant in grants if grant.rate_limit]
    return Grant(
        client,
        {right: services(right) for right in grants[0].services},
        is_admin=any(grant.is_admin for grant in grants),
        rate_limit=RateLimit(max(limits)) if limits else None,
        entry_ids=tuple(one for grant in grants for one in grant.entry_ids),
        is_of_cluster=any(grant.is_of_cluster for grant in grants),
    )
