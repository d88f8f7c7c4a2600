"""Finds out which client sends a request, and what it may do.

Without a tokens file, every client may register and read services. Only clients on this
machine may do more. With a tokens file, every client needs a token or a certificate.
The exception is the Unix socket in the data directory, which is protected by that
directory's permissions.

The cluster's tokens are valid only if there is also a tokens file. If a secret or a
certificate is listed both in the file and in the cluster, the file's entry applies. An
account gets the permissions from both places.
"""

import base64
import threading
import time
from collections.abc import Callable
from copy import copy
from itertools import islice
from typing import NoReturn

from registry.diagnosis.refused_tokens import FormerToken
from registry.errors import (
    KeysMissing,
    LocalOnly,
    NotPermitted,
    TokenRequired,
    Unauthenticated,
    UnknownToken,
)
from registry.http.access.accounts import Issuer
from registry.http.access.cluster_tokens import ClusterTokens, identities_of
from registry.http.access.entries import CLUSTER_PREFIX, KEYS_PREFIX
from registry.http.access.grants import (
    EVERY,
    PER_KEY,
    STRANGER,
    Grant,
    Permission,
    home_of,
    needed_for,
)
from registry.http.access.key_patterns import covering
from registry.http.access.logins import Logins, is_signed
from registry.http.access.people import FEWER_GROUPS
from registry.http.access.token_file import MAX_HOLDERS, Tokens, digest_of
from registry.http.request import ConnectionPeer
from registry.replication.context import ReplicaContext
from registry.state.catalog.tokens.entries import BY_SECRET, id_of
from registry.support.parsing.text_files import toml_texts
from registry.wire.login import MAX_TOKEN_CHARS

LOCAL = Grant("this machine", {}, is_admin=True)
# A stream or blocking query ends this long before its token expires.
END_EARLY_S = 2.0
_PADDING = " \t\"'"
TOKEN_ADVICE = "send a token as 'Authorization: Bearer TOKEN'"
# A refusal names at most this many services in its advice.
MAX_ADVISED = 10


class Gate:
    """Maps a client's token or certificate to its grant.

    Invariant: ``tokens`` is the last valid content of the tokens file. A grant is valid
    until it expires, or until ``tokens`` is replaced by another object.
    """

    def __init__(
        self, tokens: Tokens | None = None, wall_s: Callable[[], float] = time.time
    ) -> None:
        """``tokens`` is None if clients need no token."""
        self.tokens = tokens
        self.wall_s = wall_s
        self.logins = Logins()
        self.cluster: ClusterTokens | None = None
        # The ``Grant.entry_ids`` of recently admitted clients. ``UseReporter`` takes
        # them from here, and records when each token was last used.
        self.used: set[tuple[str, ...]] = set()
        self._with_accounts: tuple[Tokens, Tokens] | None = None
        self._renewing = threading.Lock()
        # The tokens that had permissions for the key-value store, and were removed
        # since this process started. They are indexed by digest, oldest first.
        self._removed: dict[bytes, Grant] = {}
        # The token names of the entries that were removed from the tokens file since
        # this process started. Only entries with a secret or a certificate are
        # included. They are indexed by ``TokenEntry.identity``, oldest first.
        self._former_names: dict[str, str] = {}

    def follow(self, context: ReplicaContext) -> None:
        """Also accept the tokens that the cluster stores, from now on."""
        self.cluster = ClusterTokens(context, lambda: self.wall_s(), self.renew)
        self._with_accounts = None

    def renew(self, tokens: Tokens | None = None) -> None:
        """Invalidate all grants after a change of tokens or signing keys.

        Any thread may call this.
        """
        with self._renewing:
            if tokens is not None and self.tokens is not None:
                removed = self._removed | {
                    digest: grant
                    for digest, grant in self.tokens.by_digest.items()
                    if grant.services[Permission.READ_KEYS]
                    and digest not in tokens.by_digest
                }
                self._removed = dict(list(removed.items())[-MAX_HOLDERS:])
                names = self._former_names | _names_in(self.tokens)
                present = _names_in(tokens)
                former = [pair for pair in names.items() if pair[0] not in present]
                self._former_names = dict(former[-MAX_HOLDERS:])
            self.tokens = copy(self.tokens) if tokens is None else tokens

    def longest_wait_s(self, grant: Grant | None, wanted_s: float) -> float:
        """Return how long a stream or a blocking query may last.

        The request ends without an error while the token is still valid, so that the
        client reconnects with its renewed token.
        """
        if grant is None or grant.expires_s is None:
            return wanted_s
        left_s = max(0.0, grant.expires_s - self.wall_s())
        return min(wanted_s, left_s - END_EARLY_S if left_s > END_EARLY_S else left_s)

    @property
    def is_open(self) -> bool:
        """Return True if clients need no token."""
        return self.tokens is None

    @property
    def login_issuers(self) -> list[Issuer]:
        """The issuers at which people log in."""
        issuers = () if self.tokens is None else self.tokens.declared
        return [issuer for issuer in issuers if issuer.client_id]

    def digest(self) -> str:
        """Return the current ``Tokens.digest``, or "open" if tokens are off."""
        return "open" if self.tokens is None else self.tokens.digest

    def admit(self, caller: ConnectionPeer, authorization: str | None) -> Grant | None:
        """Return the client's grant, or None if it may do only what needs no token.

        Raises TokenRequired, UnknownToken or KeysMissing. This looks only at the
        replica's local state, so a new request must go through ``Admission``.
        """
        if caller.is_by_socket:
            return LOCAL
        tokens, cluster = self.tokens, self.cluster
        if tokens is None:
            return LOCAL if caller.is_local else None
        token = token_of(authorization or "")
        digest = digest_of(token)
        grant = (
            tokens.by_digest.get(digest)
            or (None if cluster is None else cluster.of_digest(digest))
            or self._without_secret(caller, token, digest, tokens)
            or self._refuse(caller, authorization, token, tokens)
        )
        self.used.add(grant.entry_ids)
        return grant

    def _without_secret(
        self, caller: ConnectionPeer, token: str, digest: bytes, file: Tokens
    ) -> Grant | None:
        if token.startswith(CLUSTER_PREFIX):
            return None
        # Look at the certificate even if the client has sent a token. The Authorization
        # header may be meant for a proxy, and the certificate for the registry.
        found = self._of_certificate(caller, file) if caller.names else None
        tokens = self.with_accounts(file)
        if _may_be_of_account(token, tokens):
            try:
                return self.logins.admit(token, digest, tokens, self.wall_s())
            except UnknownToken, KeysMissing:
                if found is None:
                    raise
        return found

    def _of_certificate(self, caller: ConnectionPeer, file: Tokens) -> Grant | None:
        """Return the grant for the client's certificate; None if no entry matches.

        A certificate can have several names. The first name that has an entry in the
        tokens file or in the cluster decides. The exception is a certificate that the
        tokens file alone makes an administrator: it gets that grant, whatever the
        cluster's entries say.
        """
        found = file.of_certificate(caller.names)
        if self.cluster is None or (found is not None and found.is_admin):
            return found
        for name in caller.names:
            grant = file.of_certificate([name]) or self.cluster.of_certificate(name)
            if grant is not None:
                return grant
        return None

    def with_accounts(self, file: Tokens) -> Tokens:
        """Return ``file``, extended so that it also accepts the cluster's accounts.

        The result is cached. See ``ClusterTokens.with_accounts``.
        """
        if self.cluster is None:
            return file
        if self._with_accounts is None or self._with_accounts[0] is not file:
            self._with_accounts = file, self.cluster.with_accounts(file)
        return self._with_accounts[1]

    def _refuse(
        self, caller: ConnectionPeer, header: str | None, token: str, file: Tokens
    ) -> NoReturn:
        # Do not look up accounts here. A JWT has not been verified at this point, so
        # the error must not name the JWT's account.
        for one in _identities(caller, token):
            if self.cluster is not None and (ended := self.cluster.why_ended(one)):
                refusal = UnknownToken(str(ended))
                refusal.client = ended.name
                raise refusal
        if len(token) > MAX_TOKEN_CHARS:
            raise UnknownToken(
                f"the token has {len(token)} characters; the limit is {MAX_TOKEN_CHARS}"
                + f". If it has too many groups, {FEWER_GROUPS}" * is_signed(token)
            )
        listed_in = self.with_accounts(file).listed_in
        if is_signed(token):
            raise UnknownToken(
                f"the token is a JWT, but {listed_in} has no entry with"
                " service_account or subject"
            )
        if token.startswith(CLUSTER_PREFIX):
            refusal = UnknownToken(
                "the registry does not know this token; it may be of another cluster,"
                " or was lost with the disks or in a restore"
            )
            refusal.is_of_other_cluster = True
            raise refusal
        if token:
            raise UnknownToken(
                "the registry does not know this token; it may have been removed"
            )
        if header:
            raise UnknownToken(f"the header Authorization has no token: {TOKEN_ADVICE}")
        if caller.names:
            names = ", ".join(islice(caller.names, MAX_ADVISED))
            raise TokenRequired(
                f"{listed_in} has no entry for your certificate ({names}): add"
                f" one, or {TOKEN_ADVICE}"
            )
        raise TokenRequired(TOKEN_ADVICE)

    def former(
        self, caller: ConnectionPeer, authorization: str | None
    ) -> FormerToken | None:
        """Say why a refused token is no longer valid; None if it is not recognized.

        The cluster keeps a record of each of its own tokens that was removed. The
        tokens file keeps no such record. So after a restart, this replica no longer
        knows the names of the entries that were removed from the file. It still
        recognizes their tokens, because the Raft log records when each token was last
        used.
        """
        token, cluster = token_of(authorization or ""), self.cluster
        if cluster is None or self.tokens is None:
            return None
        if _is_jwt(token):
            tokens, now_s = self.with_accounts(self.tokens), self.wall_s()
            if self.logins.is_genuine(token, tokens, now_s):
                claimed = self.logins.claimed(token, tokens.declared)
                ends = map(cluster.why_ended, cluster.accounts.matching(*claimed))
                found = next(filter(None, ends), None)
                return found or self.logins.former(token, tokens, now_s)
        identities = _identities(caller, token)
        # ``admit`` ignores the client's certificate if the token has the cluster
        # prefix. Do the same here, and keep only the token's identity.
        if token.startswith(CLUSTER_PREFIX):
            del identities[1:]
        for one in identities:
            if ended := cluster.why_ended(one):
                return ended
            if one in self._former_names or id_of(one) in cluster.store.used_ms:
                return FormerToken(self._former_names.get(one, ""), "removed")
        return None

    def admit_optional(
        self, caller: ConnectionPeer, authorization: str | None, permission: Permission
    ) -> Grant | None:
        """Like ``admit``, but a client that lacks ``permission`` is not refused.

        ``permission`` is one for the key-value store. A client without it gets the
        grant ``STRANGER``, which permits nothing. But some clients expect to have the
        permission, and must be told that they do not. So this still raises for:

        - an invalid signed token whose account has the permission;
        - a client that used to have the permission;
        - an unknown token that starts with ``KEYS_PREFIX`` or ``CLUSTER_PREFIX``.
        """
        token = token_of(authorization or "")
        try:
            grant = self.admit(caller, authorization)
        except Unauthenticated, KeysMissing:
            if token.startswith(CLUSTER_PREFIX) or self._has_lost_keys(caller, token):
                raise
        else:
            if grant is None or grant.patterns(permission):
                return grant
            if self._has_lost_keys(caller, token):
                lost = NotPermitted(
                    f"the client {grant.name!r} has lost its {permission}"
                )
                lost.client = grant.name
                raise lost
            # The client has a valid signed token, but not the permission.
            if grant.expires_s is not None:
                return STRANGER
        assert self.tokens is not None
        tokens, digest = self.with_accounts(self.tokens), digest_of(token)
        former = self._removed.get(digest)
        is_in_cluster = self.cluster is not None and self.cluster.of_digest(digest)
        is_unknown = digest not in tokens.by_digest and not is_in_cluster
        if former is not None and former.patterns(permission) and is_unknown:
            raise UnknownToken(f"the token of {former.name!r} was removed")
        if is_unknown and token.startswith(KEYS_PREFIX):
            raise UnknownToken("the token is wrong, was removed, or is not here yet")
        if _may_be_of_account(token, tokens) and self.logins.claims_permission(
            token, tokens, permission
        ):
            return self.logins.admit(token, digest, tokens, self.wall_s())
        return STRANGER

    def _has_lost_keys(self, caller: ConnectionPeer, token: str) -> bool:
        if (cluster := self.cluster) is None or (tokens := self.tokens) is None:
            return False
        identities = _identities(caller, token)
        if cluster.accounts and _is_jwt(token):
            claimed = self.logins.claimed(token, tokens.declared)
            identities += cluster.accounts.matching(*claimed)
        return any(map(cluster.has_lost_keys, identities))


def _identities(caller: ConnectionPeer, token: str) -> list[str]:
    return [BY_SECRET + digest_of(token).hex(), *identities_of(caller.names)]


def _names_in(file: Tokens) -> dict[str, str]:
    return {one.identity: one.name for one in file.entries if not one.accounts}


def _is_jwt(token: str) -> bool:
    return len(token) <= MAX_TOKEN_CHARS and is_signed(token)


def _may_be_of_account(token: str, tokens: Tokens) -> bool:
    return bool(tokens.issuers) and _is_jwt(token)


def demand(
    grant: Grant | None, permission: Permission, *services: str, is_local: bool = False
) -> None:
    """Raise NotPermitted or LocalOnly unless ``permission`` covers all ``services``.

    With ``is_local``, a replica without tokens permits the request only from its own
    machine.
    """
    if grant is None:
        if is_local:
            raise LocalOnly(
                "without tokens, this is only possible from the machine, container or"
                " pod in which the replica runs: do it there, or set up tokens"
            )
        return
    if len(services) == 1 and grant.allows(permission, services[0]):  # Fast path.
        return
    refused = [
        needed_for(permission, s) for s in services if not grant.allows(permission, s)
    ]
    if refused:
        permission = refused[0][0]
        names = dict.fromkeys(name for needed, name in refused if needed is permission)
        detail = _missing(grant, permission, list(names))
        raise NotPermitted(f"the client {grant.name!r} {detail}")


def demand_tree(grant: Grant | None, permission: Permission, prefix: str) -> None:
    """Raise NotPermitted unless ``permission`` covers all keys with ``prefix``."""
    if grant is not None and not grant.allows_tree(permission, prefix):
        entry = _line(grant, permission, [covering(prefix, is_tree=True)])
        raise NotPermitted(
            f"the client {grant.name!r} may not do this for all keys that begin with"
            f" {toml_texts([prefix])}: it needs {entry} {home_of(grant)}"
        )


def demand_for_found(
    grant: Grant | None, permission: Permission, *services: str
) -> None:
    """Like ``demand``, for services that the client did not name in its request.

    The refusal names only the services that the client may discover.
    """
    if grant is None or all(grant.allows(permission, name) for name in services):
        return
    demand(
        grant,
        permission,
        *(s for s in services if grant.allows(Permission.DISCOVER, s)),
    )
    raise NotPermitted(
        f"the client {grant.name!r} may not do this for a service that it may not"
        f" discover: it needs that service in {permission} {home_of(grant)}"
    )


def _missing(grant: Grant, permission: Permission, services: list[str]) -> str:
    """Describe the missing permission, with the config line that would grant it."""
    if permission is Permission.ADMIN:
        return f"needs admin = true {home_of(grant)}"
    if permission is Permission.BACKUP:
        return (
            f"needs backup = true {home_of(grant)}; `registry token create --backup`"
            " makes a token for backups"
        )
    missing = services[:MAX_ADVISED]
    what = " and ".join(missing)
    if permission in PER_KEY:
        missing, what = list(map(covering, missing)), f"the key {toml_texts(missing)}"
    elif permission is Permission.LOCK:
        what = f"the lock {what}"
    elif permission is Permission.LINK:
        what = f"the link to {what}"
    elif EVERY in services:
        missing, what = [EVERY], "all services"
    entry = _line(grant, permission, missing)
    return f"may not do this for {what}: it needs {entry} {home_of(grant)}"


def _line(grant: Grant, permission: Permission, missing: list[str]) -> str:
    present = () if EVERY in missing else grant.services.get(permission, ())
    # The client is an account, which may share its entry with other accounts. So advise
    # a separate entry instead of a change to the shared one.
    if grant.expires_s is not None:
        whose = "for one of its groups" if grant.is_person else "of its own"
        return f"an entry {whose} with {permission} = [{toml_texts(missing)}]"
    if len(present) > MAX_ADVISED:
        return f"also {toml_texts(missing)} in {permission}"
    # The suggested line replaces the token's current line, so it must repeat the
    # current patterns.
    return f"{permission} = [{toml_texts([*present, *missing])}]"


def token_of(authorization: str) -> str:
    """Return the token in an Authorization header, or "" if there is none.

    The token may follow Bearer, stand alone, or be part of Basic credentials. Browsers
    can only send Basic, with the token as the password. ``curl --user TOKEN:`` sends it
    as the user name.
    """
    if authorization[:7] == "Bearer ":  # A shortcut for nearly all requests.
        return authorization[7:].rstrip().strip(_PADDING)
    scheme, _, value = authorization.strip().partition(" ")
    # Strip quotes, too. A script that reads the token from an env file often leaves
    # them around it.
    value = value.strip(_PADDING)
    match scheme.lower().rstrip(":"):
        case "bearer" | "token":
            return value
        case "basic":
            try:
                pair = base64.b64decode(value, validate=True).decode()
            except ValueError:  # Not base64, or not text.
                return ""
            user, _, password = pair.partition(":")
            return password or user
    return "" if value else scheme
