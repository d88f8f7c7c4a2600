"""Talks to an OpenID provider as a public client: the code flow with PKCE, and renewal.

The replicas verify each ID token's signature, issuer, audience and times. This module
checks what only the client knows: the state, the nonce, and the responding issuer.
"""

import json
import secrets
import time
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Mapping
from contextlib import suppress
from hashlib import sha256
from urllib import request
from urllib.parse import urlencode

import msgspec

from registry.client import authorities
from registry.client.asking.plain_http import FAILURES, read_answer
from registry.commands.failures import CommandFailed, Unavailable
from registry.support.outbound import client_tls
from registry.wire.login import MAX_TOKEN_CHARS, LoginIssuer
from registry.wire.openid import IdClaims, Provider, TokenResponse
from registry.wire.saved_logins import Tokens

TIMEOUT_S = 5.0
MAX_DOCUMENT_BYTES = 1024 * 1024
_SHOWN_CHARS = 300


class Attempt:
    """One login attempt, from building the browser's URL to receiving the tokens."""

    def __init__(self, issuer: LoginIssuer, redirect_uri: str) -> None:
        """Fetch the provider's metadata, and build ``url``. Raises CommandFailed."""
        self.provider = _parse(_send(issuer.discovery_url), Provider)
        if self.provider.issuer != issuer.url:
            raise CommandFailed(f"{issuer.url} calls itself {self.provider.issuer!r}")
        self._client = {"client_id": issuer.client_id, "redirect_uri": redirect_uri}
        self._state, self._nonce, self._verifier = (
            secrets.token_urlsafe() for _ in range(3)
        )
        challenge = urlsafe_b64encode(sha256(self._verifier.encode()).digest())
        query = self._client | {
            "response_type": "code",
            "scope": issuer.scope,
            "state": self._state,
            "nonce": self._nonce,
            "code_challenge": challenge.decode().rstrip("="),
            "code_challenge_method": "S256",
        }
        endpoint = _https(self.provider.authorization_endpoint)
        self.url = f"{endpoint}{'&' if '?' in endpoint else '?'}{urlencode(query)}"

    def finish(self, response: Mapping[str, str]) -> Tokens:
        """Exchange the redirect's code for tokens. Raises CommandFailed."""
        if response.get("state") != self._state:
            raise CommandFailed("the response belongs to another login (wrong state)")
        if response.get("iss", self.provider.issuer) != self.provider.issuer:
            raise CommandFailed("the response comes from another issuer (wrong iss)")
        if "code" not in response:
            raise _refusal(response)
        form = self._client | {
            "grant_type": "authorization_code",
            "code": response["code"],
            "code_verifier": self._verifier,
        }
        tokens, claims = _get_tokens(self.provider, form)
        if claims.nonce != self._nonce:
            raise CommandFailed("the token belongs to another login (wrong nonce)")
        return tokens


def renew(provider: Provider, client_id: str, tokens: Tokens) -> Tokens:
    """Get new tokens. Raises Unavailable if a retry may work, else CommandFailed."""
    form = {
        "grant_type": "refresh_token",
        "client_id": client_id,
        "refresh_token": tokens.refresh_token,
    }
    return _get_tokens(provider, form)[0]


def revoke(provider: Provider, client_id: str, tokens: Tokens) -> None:
    """Revoke the refresh token, if the provider can. Raises CommandFailed."""
    if provider.revocation_endpoint and tokens.refresh_token:
        form = {"client_id": client_id, "token": tokens.refresh_token}
        _send(provider.revocation_endpoint, form | {"token_type_hint": "refresh_token"})


def _get_tokens(provider: Provider, form: Mapping[str, str]) -> tuple[Tokens, IdClaims]:
    now_s = time.time()
    got = _parse(_send(provider.token_endpoint, form), TokenResponse)
    if len(got.id_token) > MAX_TOKEN_CHARS:
        raise CommandFailed(
            f"the token has {len(got.id_token)} characters, but the limit is"
            f" {MAX_TOKEN_CHARS}. If you are in too many groups for the token, the"
            " issuer must send only those that the registry needs"
        )
    try:
        _, payload, _ = got.id_token.split(".")
        claims = _parse(urlsafe_b64decode(payload + "=="), IdClaims)
    except ValueError:
        raise CommandFailed("the issuer's ID token is not a signed JWT") from None
    refresh_token = got.refresh_token or form.get("refresh_token", "")
    return Tokens(got.id_token, refresh_token, now_s, claims.exp - claims.iat), claims


def _send(url: str, form: Mapping[str, str] | None = None) -> bytes:
    """GET a URL, or POST a form to it, through the environment's HTTP proxy.

    Redirects are not followed, as they could leak a secret.
    """
    tls = client_tls.verifying()
    opener = request.OpenerDirector()
    opener.add_handler(request.ProxyHandler())
    opener.add_handler(request.HTTPSHandler(context=tls))
    headers = {"Accept": "application/json", "User-Agent": "registry-cli"}
    body = None if form is None else urlencode(form).encode()
    try:
        sent = request.Request(_https(url), body, headers)
        if ca_file := authorities.ca_file():
            tls.load_verify_locations(ca_file)
        with opener.open(sent, timeout=TIMEOUT_S) as response:
            status, content = response.status, read_answer(response, MAX_DOCUMENT_BYTES)
    except (*FAILURES, ValueError) as error:
        why = getattr(error, "reason", error)
        hint = "; add its CA to --ca-file" * ("CERTIFICATE_VERIFY" in str(why))
        raise Unavailable(
            f"the issuer at {url} cannot be reached: {why}{hint}"
        ) from None
    if status == 200:
        return content
    with suppress(msgspec.DecodeError):
        if status in (400, 401):
            raise _refusal(msgspec.json.decode(content, type=dict[str, object]))
    raise Unavailable(f"the issuer at {url} responded with {status}")


def _https(url: str) -> str:
    if not url.startswith("https://"):
        raise CommandFailed(f"the issuer's address {url!r} lacks https://")
    return url


def _parse[T](content: bytes, kind: type[T]) -> T:
    try:
        # Parse with json, which unlike msgspec accepts a broken character in a person's
        # name.
        return msgspec.convert(json.loads(content), kind)
    except msgspec.ValidationError as error:
        raise CommandFailed(f"the issuer's response is incomplete: {error}") from None
    # A captive portal may have responded in place of the issuer, for example.
    except ValueError, RecursionError:
        raise Unavailable("the issuer's response is not JSON") from None


def _refusal(response: Mapping[str, object]) -> CommandFailed:
    said = (response.get(field) for field in ("error", "error_description"))
    text = ": ".join(map(str, filter(None, said))) or "it gave no reason"
    return CommandFailed(f"the issuer has refused the login ({text[:_SHOWN_CHARS]})")
