"""Checks signed tokens (JWTs), such as those of Kubernetes' ServiceAccounts.

    token --iss, kid--> a key --signature, aud, exp--> account --entries--> grant

Nothing here waits: `registry/node/issuer_keys.py` fetches the signing keys in the
background. A verified token is cached only in this replica's memory.
"""

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Annotated, Any, NamedTuple

import jwt
import msgspec

from registry.diagnosis.refused_tokens import FormerToken
from registry.errors import KeysMissing, UnknownToken
from registry.http.access import people
from registry.http.access.accounts import KUBERNETES, Account, Issuer, KeySource, joined
from registry.http.access.grants import Grant, Permission
from registry.http.access.token_file import Tokens, digest_of
from registry.limits.budgets.cache import Cache

RSA_ALGORITHMS = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512")
ALGORITHMS = (*RSA_ALGORITHMS, "ES256", "ES384", "ES512", "EdDSA")
MIN_RSA_BITS = 2048
# The issuer's clock may be ahead of ours by this much. No such tolerance applies to a
# token's expiry.
CLOCK_SKEW_S = 60
# The most tokens to cache, and also the most accounts to cache. The oldest are evicted
# first.
MAX_REMEMBERED = 30_000
# The approximate memory of one cached token.
LOGIN_BYTES = 1_000
MAX_UNKNOWN_IDS = 100
_SHOWN_CHARS = 200


def is_signed(token: str) -> bool:
    """True if a token looks like a JWT: three parts, the first a JSON object."""
    return token.startswith(("ey", "ew")) and token.count(".") == 2


class Key(NamedTuple):
    """A public key of an issuer."""

    jwk: jwt.PyJWK
    algorithms: tuple[str, ...]
    # The signing key's JSON, for recognizing the same key in a later fetch.
    text: bytes


def usable_keys(listed: Iterable[dict[str, Any]]) -> list[Key]:
    """Return the public signing keys in a JWK set that are safe to use."""
    keys = []
    for fields in listed:
        with suppress(jwt.PyJWTError, ValueError, TypeError, KeyError, RuntimeError):
            jwk = jwt.PyJWK(fields)
            if (
                jwk.algorithm_name in ALGORITHMS
                and jwk.public_key_use in (None, "sig")
                # `d` is the private part of a key. If it is published, anyone can sign.
                and "d" not in fields
                and (jwk.key_type != "RSA" or jwk.key.key_size >= MIN_RSA_BITS)
            ):
                takes_any = jwk.key_type == "RSA" and "alg" not in fields
                algorithms = RSA_ALGORITHMS if takes_any else (jwk.algorithm_name,)
                text = msgspec.json.encode(fields, order="sorted")
                keys.append(Key(jwk, algorithms, text))
    return keys


@dataclass(slots=True)
class KeySet:
    """The cached signing keys of one source."""

    # The `iss` claim of the source's tokens. Empty until the keys are fetched.
    url: str = ""
    keys: list[Key] = field(default_factory=list)
    # The ids of unknown signing keys that have appeared in tokens since the last fetch.
    wanted: set[str] = field(default_factory=set)
    # The ids of the unknown signing keys that the last fetch has looked for: the value
    # of ``wanted`` when that fetch began. If such a key is still unknown, a token
    # signed with it is refused as invalid.
    looked_for: set[str] = field(default_factory=set)


class _Header(msgspec.Struct):
    alg: str
    kid: str = ""


class _Pod(msgspec.Struct):
    uid: Annotated[str, msgspec.Meta(max_length=64)]


class _Binding(msgspec.Struct):
    """The claim `kubernetes.io`: the objects to which a token is bound."""

    pod: _Pod


class _Claims(msgspec.Struct):
    iss: str
    sub: Annotated[str, msgspec.Meta(min_length=1)]
    aud: str | list[str]
    exp: Annotated[float, msgspec.Meta(ge=0, le=1e12)]
    nbf: Annotated[float, msgspec.Meta(ge=0, le=1e12)] = 0
    iat: Annotated[float, msgspec.Meta(ge=0, le=1e12)] = 0
    # The OAuth client that the token was issued to. It is checked only if the issuer
    # has a `client_id`.
    azp: Any = None


class _Login(msgspec.Struct):
    """The cached result of parsing and verifying one token."""

    header: _Header
    claims: _Claims
    pod: str = ""
    # The (audience, signing key) pairs with which PyJWT has verified the token.
    proofs: tuple[tuple[str, bytes], ...] = ()
    # The cached grant. It is valid while `generation` equals `Logins._generation`.
    grant: Grant | None = None
    generation: int = 0


class Logins:
    """Verifies signed tokens, and caches their grants.

    The cached grants are dropped when ``admit`` gets a different ``Tokens`` object. So
    after changing ``key_sets``, pass a new ``Tokens`` object to ``admit``.
    """

    def __init__(self) -> None:
        self.key_sets: defaultdict[KeySource, KeySet] = defaultdict(KeySet)
        # Maps each issuer's name to the source that last supplied its signing keys.
        self.last_sources: dict[str, KeySource] = {}
        # This event is set when the id of a signing key is added to a `KeySet.wanted`.
        self.wants_keys = asyncio.Event()
        self._tokens: Tokens | None = None
        self._generation = 0
        self._logins: Cache[bytes, _Login] = Cache(
            MAX_REMEMBERED, unit_bytes=LOGIN_BYTES
        )
        # The grants are kept so that all tokens of an account share one rate limit.
        self._grants: Cache[tuple[str, ...], Grant] = Cache(
            MAX_REMEMBERED, unit_bytes=0
        )

    def source_in_force(self, issuer: Issuer) -> KeySource:
        """Return the source of the signing keys that are valid for an issuer.

        If the configured source changes, the former source stays valid until the new
        one has supplied keys. So a typo in an address locks no client out. An issuer
        whose name or `iss` has changed counts as a new issuer, and inherits no signing
        keys.
        """
        former = self.last_sources.get(issuer.name)
        if former is None or self.key_sets[issuer.source].keys:
            return issuer.source
        is_same_issuer = issuer.url in (former.url, self.key_sets[former].url or None)
        return former if is_same_issuer else issuer.source

    def keys_of(self, issuer: Issuer) -> KeySet:
        """Return the signing keys that are currently valid for an issuer."""
        return self.key_sets[self.source_in_force(issuer)]

    def admit(self, token: str, digest: bytes, tokens: Tokens, now_s: float) -> Grant:
        """Return what a token permits. Raises UnknownToken or KeysMissing."""
        if tokens is not self._tokens:
            self._tokens = tokens
            self._generation += 1
            self._grants.clear()
        login = self._logins.get(digest) or _parse(token)
        claims = login.claims
        if now_s >= claims.exp:
            advice = (
                "log in again. If the login is new, compare the clocks of this replica"
                " and the issuer"
                if any(i.client_id and i.url == claims.iss for i in tokens.issuers)
                else "a client must read its token file for each request, as Kubernetes"
                " renews it"
            )
            ago = f"{now_s - claims.exp:.0f} s ago"
            raise UnknownToken(f"the token expired {ago} (claim exp); {advice}")
        if login.grant is None or login.generation != self._generation:
            issuers = self._accepting(token, login, tokens)
            self._logins.put(digest, login, 1)
            grant = self._grant(token, issuers, claims.sub, tokens)
            login.grant = replace(grant, expires_s=claims.exp, pod=login.pod)
            login.generation = self._generation
        return login.grant

    def is_genuine(self, token: str, tokens: Tokens, now_s: float) -> bool:
        """True if a token that ``admit`` has just refused has a valid signature."""
        if self._logins.get(digest := digest_of(token)) is not None:
            return True
        try:
            login = _parse(token)
            # ``admit`` refuses an expired token without checking its signature. If this
            # token has not expired, ``admit`` has already tried and failed to verify
            # it, so do not try again.
            if now_s < login.claims.exp:
                return False
            self._accepting(token, login, tokens)
        except UnknownToken, KeysMissing:
            return False
        self._logins.put(digest, login, 1)
        return True

    def former(self, token: str, tokens: Tokens, now_s: float) -> FormerToken | None:
        """Say why a correctly signed token is no longer valid.

        Returns None if this replica does not know of any entry that the token used to
        match.
        """
        if (login := self._logins.get(digest_of(token))) is None:
            return None
        has_expired = now_s >= login.claims.exp
        if login.grant is not None:
            name = login.grant.name
            return FormerToken(name, "expired" if has_expired else "removed")
        names, account = self.claimed(token, tokens.issuers)
        if has_expired and tokens.grants_of_account(names, account):
            issuers = [issuer for issuer in tokens.issuers if issuer.name in names]
            # ``_client_name`` raises if the token lacks the claim with the client's
            # name. Such a token was never admitted, so it is not a former token.
            with suppress(UnknownToken):
                name = _client_name(issuers, account, _claims_in(token))
                return FormerToken(name, "expired")
        return None

    def claims_permission(
        self, token: str, tokens: Tokens, permission: Permission
    ) -> bool:
        """True if the token's account has this permission. Verifies nothing."""
        grants = tokens.grants_of_account(*self.claimed(token, tokens.issuers))
        return any(grant.patterns(permission) for grant in grants)

    def claimed(
        self, token: str, issuers: Sequence[Issuer]
    ) -> tuple[list[str], Account]:
        """Return the issuer names and the account in a token, without verifying it.

        If the token's `iss` claim matches none of ``issuers``, the names of all of them
        are returned. The token may still come from one of them, because the tokens file
        may have a wrong url for it.
        """
        claims = _claims_in(token)
        if not isinstance(subject := claims.get("sub"), str):
            return [], Account.of("")
        named = [one for one in issuers if self._may_be_issuer(one, claims.get("iss"))]
        groups = people.groups_in(claims, named or issuers)
        account = Account.of(subject)._replace(groups=groups)
        return [issuer.name for issuer in named or issuers], account

    def _may_be_issuer(self, issuer: Issuer, url: object) -> bool:
        """True if a token whose `iss` claim is ``url`` may come from this issuer.

        That is the case if ``url`` is the issuer's URL, or if we do not know the
        issuer's URL yet.
        """
        return (issuer.url or self.keys_of(issuer).url) in ("", url)

    def _accepting(self, token: str, login: _Login, tokens: Tokens) -> list[Issuer]:
        """Return the issuers that accept a token, or raise if none does.

        Most Kubernetes clusters have the same `iss`, so only the signing key tells them
        apart.
        """
        url, key_id = login.claims.iss, login.header.kid
        accepting: list[Issuer] = []
        lacking: list[Issuer] = []
        refusal = ""
        for issuer in tokens.issuers:
            if not self._may_be_issuer(issuer, url):
                continue
            known = self.keys_of(issuer)
            keys = [key for key in known.keys if key_id in ("", key.jwk.key_id)]
            if not keys:
                lacking.append(issuer)
            for key in keys:
                if not (refusal := _verify(token, login, issuer, key)):
                    accepting.append(issuer)
                    break
        if accepting:
            return accepting
        if refusal:
            raise UnknownToken(refusal)
        if lacking:
            raise self._ask_for(key_id, lacking)
        raise UnknownToken(
            f"the token's issuer {_shown(url)} (claim iss) is not the issuer of any"
            f" entry in {tokens.listed_in}"
        )

    def _ask_for(self, key_id: str, issuers: list[Issuer]) -> Exception:
        """Request a fetch of the signing keys; return the error for this request."""
        error: Exception = UnknownToken(
            f"the token's issuer has no key {_shown(key_id)} (header kid): the key was"
            " withdrawn, or the token is from another cluster"
        )
        for issuer in issuers:
            known = self.key_sets[issuer.source]
            if key_id not in known.wanted and len(known.wanted) < MAX_UNKNOWN_IDS:
                known.wanted.add(key_id)
                self.wants_keys.set()
            if key_id not in known.looked_for:
                error = KeysMissing(
                    "this replica has yet to fetch the token's key (header kid) from"
                    f" the issuer {issuer.name}; if this lasts, run `registry doctor`"
                )
        return error

    def _grant(
        self, token: str, issuers: list[Issuer], subject: str, tokens: Tokens
    ) -> Grant:
        account, first = Account.of(subject), issuers[0]
        # A `_Login` does not cache the groups, as that would make it too large. So
        # parse the claims again here. Skip the parsing for pods: they have no groups,
        # and thousands of pods reach this code whenever the token entries change.
        is_pod = account.namespace and not first.naming_claim
        claims = {} if is_pod else _claims_in(token)
        account = account._replace(groups=people.groups_in(claims, issuers))
        client = _client_name(issuers, account, claims)
        grants = tokens.grants_of_account([one.name for one in issuers], account)
        if not grants:
            why = (
                people.why_no_entry(claims, first, tokens.listed_in)
                if first.client_id
                else f"{tokens.listed_in} has no entry with {account.kind} ="
                f" {_shown(str(account))} (claim sub) for the issuer {first.name}"
            )
            refusal = UnknownToken(f"the token is valid, but {why}")
            refusal.client = client
            raise refusal
        key = (client, subject, *(one for grant in grants for one in grant.entry_ids))
        if (grant := self._grants.get(key)) is None:
            is_person = bool(first.client_id)
            grant = replace(joined(client, account, grants), is_person=is_person)
            self._grants.put(key, grant, 1)
        return grant


def _client_name(issuers: list[Issuer], account: Account, claims: people.Claims) -> str:
    """Return the client's name for the log.

    A person's name is prefixed with the issuer's name, so that a person cannot pose as
    a program.
    """
    first = issuers[0]
    if first.naming_claim:
        # Separate with `~`. With a colon, `issuer:name@domain` would look like a
        # password in a URL, and logs would hide it.
        return f"{first.name}~{people.name_in(claims, first)}"
    is_own = any(issuer.name == KUBERNETES for issuer in issuers)
    return str(account) if is_own else f"{first.name}:{account}"


def _claims_in(token: str) -> people.Claims:
    """Return a token's claims without verifying them, or {} if it is malformed."""
    try:
        return jwt.decode(token, options={"verify_signature": False})
    except jwt.PyJWTError, ValueError, RecursionError:
        return {}


def _parse(token: str) -> _Login:
    """Parse a token's header and claims without verifying. Raises UnknownToken."""
    try:
        parts = jwt.decode_complete(token, options={"verify_signature": False})
        header = msgspec.convert(parts["header"], _Header)
        claims = msgspec.convert(parts["payload"], _Claims)
    except msgspec.ValidationError as error:
        # This error is safe to show: it names the field, but not its value.
        raise UnknownToken(
            f"the token has a missing or wrong claim: {error}. A pod needs a projected"
            " token, not that of a Secret"
        ) from None
    except jwt.PyJWTError, ValueError, RecursionError:
        raise UnknownToken("the token is a damaged JWT: was it cut off?") from None
    if header.alg not in ALGORITHMS:
        raise UnknownToken(
            f"the token's algorithm (header alg) must be one of {', '.join(ALGORITHMS)}"
        )
    login = _Login(header, claims)
    with suppress(KeyError, msgspec.ValidationError):  # Not every token is a pod's.
        login.pod = msgspec.convert(parts["payload"]["kubernetes.io"], _Binding).pod.uid
    return login


def _verify(token: str, login: _Login, issuer: Issuer, key: Key) -> str:
    """Return why a token is refused; empty if it is valid."""
    audience, party = issuer.wanted_audience, login.claims.azp
    # The claim ``azp`` names the application that the token was issued to. Checking the
    # audience is not enough, because Keycloak may list our audience in a token that it
    # issued to another application.
    if issuer.client_id and party not in (None, audience):
        return (
            f"the token is for the audience {_shown(party)} (claim azp), not for the"
            f" client_id {audience!r}"
        )
    if (audience, key.text) in login.proofs:
        return ""
    try:
        jwt.decode(
            token,
            key.jwk,
            algorithms=key.algorithms,
            audience=audience,
            leeway=CLOCK_SKEW_S,
            # ``Logins.admit`` checks the expiry on each request.
            options={"require": ["exp"], "verify_exp": False},
        )
    except jwt.InvalidAudienceError, jwt.MissingRequiredClaimError:
        advice = "a pod needs a projected token with that audience"
        if issuer.client_id:
            advice = "a person needs an ID token of that client_id"
        return (
            f"the token is for the audience {_shown(login.claims.aud)} (claim aud), not"
            f" for {audience!r}; {advice}"
        )
    except jwt.ImmatureSignatureError:
        return "the token is not valid yet (claim nbf or iat): compare the clocks"
    except jwt.InvalidSignatureError:
        return "the token's signature is wrong"
    except jwt.PyJWTError as error:
        return f"the token is invalid: {_shown(str(error))}"
    login.proofs += ((audience, key.text),)
    return ""


def _shown(claim: object) -> str:
    return ascii(claim)[:_SHOWN_CHARS]
