"""Token entries that grant permissions to the accounts of an OIDC issuer. No I/O.

An account is a ServiceAccount of Kubernetes, or another subject of an OIDC issuer, such
as a person. It gets the permissions of all entries that match it or one of its groups.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple
from urllib.parse import urlencode

import msgspec

from registry.http.access.grants import Grant, Permission, RateLimit
from registry.http.access.patterns import Patterns
from registry.state.catalog.tokens.entries import TokenEntry

# The issuer name that a token entry has by default. Unless the tokens file configures
# an issuer with this name, the name stands for the Kubernetes cluster that the replica
# runs in.
KUBERNETES = "kubernetes"
AUDIENCE = "service-registry"
GROUPS_CLAIM = "groups"
DISCOVERY_PATH = "/.well-known/openid-configuration"
# A ServiceAccount's claim `sub` is this prefix followed by NAMESPACE:NAME.
ACCOUNT_PREFIX = "system:serviceaccount:"
ACCOUNT_PATTERN = re.compile(r"[a-z0-9*-]{1,63}/[a-z0-9*.-]{1,253}")
_ACCOUNT = re.compile(ACCOUNT_PREFIX + r"([a-z0-9-]{1,63}):([a-z0-9.-]{1,253})")
_ISSUER_NAME = re.compile(r"[A-Za-z0-9._-]{1,63}")
_HTTPS = re.compile(r"https://[^\s/@?#]+(/\S*)?")
# Matches an https URL, and captures its origin. The origin goes into the console's
# Content-Security-Policy, so the host may have only characters that such a policy can
# express.
_ORIGIN = re.compile(r"(https://[A-Za-z0-9.-]+(?::[0-9]+)?)(/\S*)?")
# These match the service patterns that keep namespaces apart, such as
# `{namespace}.{name}` and `{name}.{namespace}` (see ``is_confined``). In such a
# pattern, one of the characters `._:~` separates the namespace from the rest of the
# service name. No namespace contains these characters.
_NAMESPACE_FIRST = re.compile(r"[^{]*\{namespace\}[a-z0-9-]*([._:~].*)?")
_NAMESPACE_LAST = re.compile(r".*[._:~][a-z0-9-]*\{namespace\}[^{*]*")


class KeySource(NamedTuple):
    """Where an issuer's signing keys are loaded from."""

    url: str
    keys_url: str
    keys_file: str


class Issuer(msgspec.Struct, frozen=True):
    """An ``[[issuer]]`` table of the tokens file."""

    name: str = KUBERNETES
    # The expected `iss` claim. If empty, it is read from the API server of the
    # replica's pod.
    url: str = ""
    audience: str | None = None
    # If ``keys_url`` or ``keys_file`` is set, the signing keys are not looked up by
    # OIDC discovery.
    keys_url: str = ""
    keys_file: str = ""
    # The CA and the bearer token to use in requests to `url` and `keys_url`.
    ca_file: str = ""
    token_file: str = ""
    # The id of the public OAuth client that people log in with. After the login, they
    # send the ID tokens that were issued to that client.
    client_id: str = ""
    scopes: tuple[str, ...] = ("profile", "email")
    # The token endpoint that the console calls for a login. It is needed only if that
    # endpoint is on another host than `url`.
    token_url: str = ""
    groups_claim: str = GROUPS_CLAIM
    name_claim: str = ""

    @property
    def wanted_audience(self) -> str:
        return self.client_id or self.audience or AUDIENCE

    @property
    def naming_claim(self) -> str:
        """The claim that names a token's holder. If empty, the subject is used."""
        return self.name_claim or ("preferred_username" if self.client_id else "")

    @property
    def discovery_url(self) -> str:
        """The OIDC discovery URL.

        It includes the client id, because SAP's Identity Authentication can have a
        different `iss` for each client.
        """
        query = self.client_id and f"?{urlencode({'client_id': self.client_id})}"
        return self.url.rstrip("/") + DISCOVERY_PATH + query

    @property
    def origins(self) -> list[str]:
        """The servers that the console calls for a login."""
        urls = (self.url, self.token_url) if self.client_id else ()
        return [found[1] for found in map(_ORIGIN.fullmatch, urls) if found]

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
        if self.audience == "":
            yield "has an empty audience"
        if self.client_id:
            yield from self._login_mistakes()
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

    def _login_mistakes(self) -> Iterator[str]:
        if self.name == KUBERNETES:
            yield 'has a client_id, so it needs a name of its own, such as "company"'
        if self.audience not in (None, self.client_id):
            yield (
                "has a client_id, which is the audience of people's tokens: leave out"
                " audience, or add a second issuer for programs"
            )
        for field in ("url", "token_url"):
            if (url := getattr(self, field)) and not _ORIGIN.fullmatch(url):
                yield f"has a client_id, so its {field} needs https:// and a host name"


def is_https(url: str) -> bool:
    """True if signing keys may be fetched from this URL."""
    return _HTTPS.fullmatch(url) is not None


class Account(NamedTuple):
    """The subject of a token. Only a ServiceAccount has a namespace."""

    namespace: str
    name: str
    # Pairs of (issuer name, group). The issuer is included because each issuer may read
    # the groups from a different claim.
    groups: tuple[tuple[str, str], ...] = ()

    @classmethod
    def of(cls, subject: str) -> Account:
        found = _ACCOUNT.fullmatch(subject)
        return cls(found[1], found[2]) if found else cls("", subject)

    @property
    def kind(self) -> str:
        """The field of a token entry that can match this account."""
        return "service_account" if self.namespace else "subject"

    def __str__(self) -> str:
        return f"{self.namespace}/{self.name}" if self.namespace else self.name

    def fill_in(self, pattern: str) -> str:
        """Replace the placeholders in a permission's service pattern."""
        pattern = pattern.replace("{namespace}", self.namespace)
        return pattern.replace("{name}", self.name)


@dataclass(frozen=True, slots=True)
class AccountEntry:
    """An entry with ``service_account``, ``subject`` or ``group``."""

    issuer: str
    kind: str
    patterns: tuple[str, ...]
    # The grant's service patterns may contain placeholders.
    grant: Grant


class AccountIndex[T]:
    """Finds the entries that match an account without scanning all entries."""

    def __init__(self) -> None:
        self._values: list[T] = []
        # The account patterns, by issuer and ``TokenEntry.account_kind``.
        self._patterns: defaultdict[tuple[str, str], Patterns] = defaultdict(Patterns)

    def __len__(self) -> int:
        return len(self._values)

    def add(self, entry: TokenEntry, value: T) -> None:
        """Add an entry. ``matching`` will return ``value`` for this entry."""
        kind = entry.issuer or KUBERNETES, entry.account_kind
        for pattern in entry.accounts:
            self._patterns[kind].add(pattern, len(self._values))
        self._values.append(value)

    def matching(self, issuers: Iterable[str], account: Account) -> list[T]:
        """Return the values of the matching entries, in the order of ``add``."""
        numbers: set[int] = set()
        names = [(issuer, account.kind, str(account)) for issuer in issuers]
        names += [(issuer, "group", group) for issuer, group in account.groups]
        for issuer, kind, name in names:
            if patterns := self._patterns.get((issuer, kind)):
                numbers.update(patterns.matching(name))
        return [self._values[number] for number in sorted(numbers)]


def is_confined(pattern: str) -> bool:
    """True if two namespaces can never get the same service name from a pattern.

    For example, ``{namespace}-{name}`` is not confined. It expands to ``a-b-c`` for the
    account ``c`` in the namespace ``a-b``, and also for the account ``b-c`` in the
    namespace ``a``.
    """
    return any(form.fullmatch(pattern) for form in (_NAMESPACE_FIRST, _NAMESPACE_LAST))


def joined(client: str, account: Account, grants: Sequence[Grant]) -> Grant:
    """Return the union of the grants, with the highest rate limit that is set."""

    def services(permission: Permission) -> tuple[str, ...]:
        patterns = (
            pattern for grant in grants for pattern in grant.services[permission]
        )
        return tuple(dict.fromkeys(map(account.fill_in, patterns)))

    limits = [grant.rate_limit.per_second for grant in grants if grant.rate_limit]
    return Grant(
        client,
        {permission: services(permission) for permission in grants[0].services},
        is_admin=any(grant.is_admin for grant in grants),
        rate_limit=RateLimit(max(limits)) if limits else None,
        entry_ids=tuple(one for grant in grants for one in grant.entry_ids),
        is_of_cluster=any(grant.is_of_cluster for grant in grants),
    )
