"""Gets access tokens by OAuth's client credentials grant (RFC 6749, section 4.4).

A token is renewed long before it expires. If the renewal fails, the old token stays in
use between the attempts. So log lines are still delivered while the token server is
down.
"""

import asyncio
import re
import ssl
import time
from collections.abc import Callable
from functools import cached_property
from tempfile import NamedTemporaryFile
from typing import Annotated
from urllib.parse import urlsplit

import aiohttp
import msgspec

from registry.support.outbound import client_tls
from registry.support.outbound.bounded_body import read_bounded
from registry.support.outbound.resolver import SystemResolver
from registry.telemetry.sinks.sink import Destination, LoginRefused, Unavailable

# The timeout for fetching a token. It is shorter than the deadline of the write that
# waits for the token.
DEADLINE_S = 5.0
MAX_RESPONSE_BYTES = 64 * 1024
# A token is renewed after half its lifetime, or after this time if that is sooner.
# Renewing early helps if the token server goes down. The tokens of XSUAA, SAP's OAuth
# server, last 12 hours, so the current token then still works for nearly 12 hours.
MAX_AGE_S = 900.0
# The pause between failed renewals, while the old token is valid.
RETRY_S = 30.0
# The error code in a refusal. Nothing else of a body is shown: it may hold a secret.
_ERROR = re.compile(rb'"error"\s*:\s*"([a-z_]{1,40})"')


class _Grant(msgspec.Struct):
    access_token: Annotated[str, msgspec.Meta(pattern=r"\A[!-~]+\Z")]
    expires_in: Annotated[float, msgspec.Meta(ge=0)] | None = None


class AccessTokens:
    """The current token of one client."""

    def __init__(
        self, target: Destination, *, now_s: Callable[[], float] = time.monotonic
    ) -> None:
        self._target = target
        self._now_s = now_s
        self._server = f"the token server {urlsplit(target.token_url).netloc}"
        self._renew_s = self._expires_s = float("-inf")
        self._token = ""

    async def current(self) -> str:
        """Return a token, renewing it first if that is due. Raises Unavailable."""
        now_s = self._now_s()
        if now_s >= self._renew_s:
            self._renew_s = min(now_s + RETRY_S, self._expires_s)
            grant = self._grant_in(*await self._ask())
            self._token = grant.access_token
            lifetime_s = grant.expires_in or MAX_AGE_S
            self._expires_s = now_s + lifetime_s
            self._renew_s = now_s + min(lifetime_s / 2, MAX_AGE_S)
        return self._token

    def renew_next(self) -> None:
        """Make the next call of ``current`` ask for a new token."""
        self._renew_s = float("-inf")

    async def _ask(self) -> tuple[int, bytes]:
        try:
            return await asyncio.wait_for(self._post(), DEADLINE_S)
        except TimeoutError:
            reason = f"no answer within {DEADLINE_S:g} s"
        except OSError as error:
            reason = str(error)
        except (aiohttp.ClientError, ValueError) as error:
            # Leave out the error's text, which may quote the response.
            reason = type(error).__name__
        # Raise outside the `except` blocks. Inside them, Python would attach the
        # original exception to ours, and that exception may contain the request with
        # our secret.
        raise Unavailable(f"{self._server}: {reason}")

    async def _post(self) -> tuple[int, bytes]:
        target, url = self._target, self._target.token_url
        form = {"grant_type": "client_credentials", "client_id": target.username}
        if target.password:
            form["client_secret"] = target.password
        async with (
            aiohttp.ClientSession(
                connector=aiohttp.TCPConnector(
                    ssl=self._tls, resolver=SystemResolver()
                ),
                headers={"accept": "application/json"},
                # Use no proxy for plain HTTP, because the proxy could read the secret.
                trust_env=urlsplit(url).scheme == "https",
            ) as session,
            # Without redirects: another server must not get the secret.
            session.post(url, data=form, allow_redirects=False) as response,
        ):
            body = await read_bounded(response.content.iter_any(), MAX_RESPONSE_BYTES)
            return response.status, body or b""

    @cached_property
    def _tls(self) -> ssl.SSLContext:
        # Also trust the system's authorities: a public authority signs XSUAA's
        # certificate, even if a private authority signs that of the OData service.
        context = client_tls.verifying()
        if self._target.tls_ca_file:
            context.load_verify_locations(self._target.tls_ca_file)
        if self._target.identity:
            _load_identity(context, self._target.identity)
        return context

    def _grant_in(self, status: int, body: bytes) -> _Grant:
        if status < 300:
            try:
                # Not strict: some servers send the lifetime as a string.
                return msgspec.json.decode(body, type=_Grant, strict=False)
            except ValueError, RecursionError:
                text = f"{self._server} sent no valid access token"
                raise Unavailable(text, needs_operator=True) from None
        error = found[1].decode() if (found := _ERROR.search(body)) else ""
        said = self._target.without_secrets(f"HTTP {status} {error}")
        if status in (400, 401, 403):
            has_secret = not self._target.identity
            proof = "secret" if has_secret else "certificate, which may have expired,"
            raise LoginRefused(
                f"{self._server} refuses the {proof} in the service key ({said})"
            )
        if status >= 500 or status in (408, 429):
            raise Unavailable(f"{self._server}: {said}")
        # Any other status does not prove that the login is wrong, so do not raise
        # LoginRefused. While the token server is down, a router in front of it may send
        # such a status, too.
        raise Unavailable(
            f"{self._server} gives no token; if it is not XSUAA, the service key needs"
            f" a tokenurl ({said})",
            needs_operator=True,
        )


def _load_identity(context: ssl.SSLContext, identity: str) -> None:
    # Python can load a private key only from a file. No other user can read this
    # temporary file.
    with NamedTemporaryFile() as file:
        file.write(identity.encode())
        file.flush()
        try:
            context.load_cert_chain(file.name, password="")
        except ssl.SSLError:
            text = (
                "the certificate and the key in the service key are not a pair as PEM"
            )
            raise Unavailable(text, needs_operator=True) from None
