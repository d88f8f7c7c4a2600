"""Validates a token entry (of the file or the cluster) and builds its grant. No I/O."""

import hashlib
import re
from collections.abc import Container, Iterator

from msgspec.structs import replace

from registry.http.access import accounts, key_patterns
from registry.http.access.accounts import Account
from registry.http.access.grants import (
    EVERY,
    PER_KEY,
    PER_NAME,
    Grant,
    Permission,
    RateLimit,
)
from registry.state.catalog.limits import NAME_PATTERN
from registry.state.catalog.tokens.entries import TokenEntry
from registry.state.locks.limits import ELECTION_PREFIX
from registry.support.names.remote_names import (
    DATACENTER_PATTERN,
    DATACENTER_RULE,
    is_remote,
    plain_name,
)

MAX_PER_SECOND = 1_000_000
# Scanners for leaked secrets find tokens by this prefix.
TOKEN_PREFIX = "srt_"
# The prefix of tokens made for the key-value store. Normally that store treats a client
# with an unknown token like one without permissions. But if the unknown token has this
# prefix, a replica must refuse the request.
KEYS_PREFIX = f"{TOKEN_PREFIX}keys_"
# The prefix of tokens that the cluster stores. If a replica does not know such a token,
# the token may be so new that the replica has not applied its log entry yet.
CLUSTER_PREFIX = f"{TOKEN_PREFIX}cluster_"
_DIGEST = re.compile(r"[0-9a-f]{64}")
# The digest of the empty string. A script would put it into an entry if its variable
# with the token were empty. That entry would then match every request without a token.
_DIGEST_OF_NOTHING = hashlib.sha256().hexdigest()
# A service's name, or a prefix of a name followed by a star.
_PATTERN = re.compile(rf"{NAME_PATTERN}\*?|\*")
_LINK_PATTERN = re.compile(rf"{DATACENTER_PATTERN}\*?|\*")
# The prefix that OpenSSL prints in front of a name.
_KIND = re.compile(r"^(DNS|URI):\s*", re.IGNORECASE)
_NAME = re.compile(r"[^\x00-\x1f\x7f\"\\]{1,100}")


def certificate_name(text: str) -> str:
    """Normalize a DNS name or URI from a certificate.

    >>> certificate_name("DNS:Ops.Example.com.")
    'ops.example.com'
    """
    text = _KIND.sub("", text.strip())
    return text if "://" in text else text.lower().rstrip(".")


def normalized(entry: TokenEntry) -> TokenEntry:
    """Normalize an entry, so that all spellings of it get the same id."""
    if entry.service_account and entry.issuer == accounts.KUBERNETES:
        return replace(entry, issuer="")
    return replace(entry, certificate=certificate_name(entry.certificate))


def mistakes(of: TokenEntry, issuers: Container[str]) -> list[str]:
    """Return what is wrong with an entry. ``issuers`` has the known issuer names."""
    return [*_mistakes(of), *_account_mistakes(of, issuers)]


def _mistakes(of: TokenEntry) -> list[str]:
    found: list[str] = []
    if _NAME.fullmatch(of.name) is None:
        found.append("needs a name of 1 to 100 characters, for the log")
    known_by = of.sha256, of.certificate, of.service_account, of.subject, of.group
    if sum(map(bool, known_by)) != 1:
        found.append(
            "needs either sha256 or certificate or service_account or subject or group"
        )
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
    for permission in PER_NAME:
        for pattern in getattr(of, permission) or ():
            name = Account("a", "a").fill_in(pattern) if of.service_account else pattern
            if rule := _broken_rule(permission, name):
                if "{" in name:
                    rule += "; with service_account also {name} and {namespace}"
                found.append(f"has {permission} = {pattern!r}: {rule}")
    found += [
        f"has lock = {pattern!r}: that is an election, which needs only the right to"
        " register its service"
        for pattern in of.lock
        if pattern.lower().startswith(ELECTION_PREFIX)
    ]
    for permission in PER_KEY:
        found += key_patterns.mistakes(
            permission,
            getattr(of, permission),
            has_placeholders=bool(of.service_account),
        )
    return found


def _broken_rule(permission: Permission, pattern: str) -> str:
    """Return what is wrong with a permission's pattern, or "" if it is valid."""
    if permission is Permission.LINK:
        if _LINK_PATTERN.fullmatch(pattern):
            return ""
        return (
            f"use the name of a datacenter, or the start of one and {EVERY}; a name"
            f" {DATACENTER_RULE}"
        )
    if _PATTERN.fullmatch(pattern):
        return ""
    if is_remote(pattern) and permission is Permission.REGISTER:
        return "only a link writes the services of a datacenter: name that in link"
    if is_remote(pattern) and permission is not Permission.LOCK:
        plain = plain_name(pattern) or EVERY
        return f"write {plain!r}, as a right for a service holds in every datacenter"
    what = "lock" if permission is Permission.LOCK else "service"
    return f"use the name of a {what}, or the start of one and {EVERY}"


def _account_mistakes(of: TokenEntry, issuers: Container[str]) -> Iterator[str]:
    if of.issuer and not of.accounts:
        yield "has an issuer, which is only for service_account, subject and group"
    elif (of.issuer or of.subject or of.group) and of.issuer not in issuers:
        yield 'needs issuer = "NAME", with the name of an [[issuer]]'
    for pattern in of.service_account:
        if not accounts.ACCOUNT_PATTERN.fullmatch(pattern):
            yield (
                f"has service_account = {pattern!r}: write NAMESPACE/NAME in lower"
                f" case; both may contain {EVERY}"
            )
    if any(subject.startswith(accounts.ACCOUNT_PREFIX) for subject in of.subject):
        yield 'names a ServiceAccount: write service_account = "NAMESPACE/NAME"'
    if not of.is_for_strangers:
        return
    who, advice = f"every {of.account_kind}", f"name the {of.account_kind}s"
    if of.service_account:
        who = "accounts of namespaces that it does not name"
        advice = f'list the namespaces without {EVERY}, as in ["shop/*", "billing/*"]'
    # An entry that matches so many accounts must not give these permissions. LINK is
    # one of them because it permits registering another datacenter's instances, and in
    # a failover, those instances can take the calls of any service.
    for permission in (Permission.ADMIN, Permission.BACKUP, Permission.LINK):
        if getattr(of, permission):
            yield f"gives {permission} to {who}: {advice}"
    for permission, pattern in key_patterns.unconfined(of.read_keys, of.write_keys):
        own = ', or give each its own folder, as in "apps/{namespace}/*"'
        yield (
            f"gives {permission} = {pattern!r} to {who}, so one of them could reach the"
            f" keys of another: {advice}{own if of.service_account else ''}"
        )
    if of.service_account:
        advice += (
            ', or set {namespace} apart by a dot, as in "{name}.{namespace}" or'
            ' "{namespace}.*" (a dash can be part of a namespace)'
        )
    for permission in (Permission.REGISTER, Permission.POLICY, Permission.LOCK):
        what = "locks" if permission is Permission.LOCK else "calls"
        for pattern in getattr(of, permission):
            if not accounts.is_confined(pattern):
                yield (
                    f"gives {permission} = {pattern!r} to {who}, so one of them could"
                    f" take the {what} of another: {advice}"
                )


def grant_for(
    of: TokenEntry, *, has_backup_entry: bool = True, is_of_cluster: bool = False
) -> Grant:
    """Return what a valid entry permits."""
    by_discover = EVERY in of.discover and not (has_backup_entry or of.accounts)
    report = of.discover if of.report is None else of.report
    # By default, a client may report calls to every service that it may discover. But
    # reports can eject instances. So if the entry is open to many clients (any subject,
    # any group or many namespaces), the default keeps only the patterns that are
    # confined to the account's own namespace.
    if of.report is None and of.is_for_strangers:
        report = tuple(filter(accounts.is_confined, report))
    services = {
        Permission.REGISTER: of.register,
        Permission.DISCOVER: of.discover,
        Permission.REPORT: report,
        Permission.POLICY: of.policy,
        Permission.LOCK: of.lock,
        Permission.LINK: of.link,
        Permission.READ_KEYS: tuple(dict.fromkeys(of.read_keys + of.write_keys)),
        Permission.WRITE_KEYS: of.write_keys,
        Permission.BACKUP: (EVERY,) if of.backup or by_discover else (),
    }
    rate_limit = None if of.per_second is None else RateLimit(of.per_second)
    return Grant(
        of.name,
        services,
        is_admin=of.admin,
        rate_limit=rate_limit,
        backs_up_by_discover=by_discover and not of.admin,
        entry_ids=(of.id,),
        is_of_cluster=is_of_cluster,
    )
