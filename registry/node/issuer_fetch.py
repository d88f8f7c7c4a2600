"""Fetches the public keys of one issuer: by OIDC discovery, from a URL or a file."""

import asyncio
import ssl
from pathlib import Path
from typing import Annotated, Any
from urllib.parse import urlsplit

import aiohttp
import msgspec

from registry.http.access.accounts import DISCOVERY_PATH, Issuer, is_https
from registry.support.kubernetes.pod import Pod
from registry.support.outbound import client_tls
from registry.support.outbound.bounded_body import read_bounded
from registry.support.outbound.resolver import SystemResolver

FETCH_WITHIN_S = 10.0
MAX_DOCUMENT_BYTES = 1024 * 1024
MAX_KEYS = 100
KEYS_PATH = "/openid/v1/jwks"


class Published(msgspec.Struct, frozen=True):
    """What an issuer publishes: the `iss` claim of its tokens, and its JWKs."""

    url: str
    keys: list[dict[str, Any]]


class _Discovery(msgspec.Struct):
    issuer: Annotated[str, msgspec.Meta(min_length=1)]
    jwks_uri: str = ""


class _Keys(msgspec.Struct):
    keys: Annotated[list[dict[str, Any]], msgspec.Meta(max_length=MAX_KEYS)]


async def fetch(issuer: Issuer, pod: Pod | None) -> Published:
    """Return what an issuer publishes now. Raises ValueError with the reason."""
    try:
        async with asyncio.timeout(FETCH_WITHIN_S):
            url = issuer.url
            if not url:
                url = (await _ask_api_server(pod, DISCOVERY_PATH, _Discovery)).issuer
            return Published(url, (await _keys(issuer, pod)).keys)
    except TimeoutError:
        raise ValueError(
            f"no answer within {FETCH_WITHIN_S:g} s; does a network policy block it?"
        ) from None
    except (OSError, aiohttp.ClientError) as error:
        raise ValueError(str(error) or type(error).__name__) from None


async def _keys(issuer: Issuer, pod: Pod | None) -> _Keys:
    if issuer.keys_file:
        content = await asyncio.to_thread(_read, issuer.keys_file)
        return _decode(content, _Keys, issuer.keys_file)
    if not issuer.keys_url and not issuer.url:
        # Ask the API server directly, and not at the jwks_uri that it advertises: pods
        # often cannot reach that address.
        return await _ask_api_server(pod, KEYS_PATH, _Keys)
    token, tls = await asyncio.to_thread(_credentials, issuer)
    if issuer.keys_url:
        return await _get(issuer.keys_url, _Keys, token, tls)
    where = issuer.discovery_url
    found = await _get(where, _Discovery, token, tls)
    if found.issuer != issuer.url:
        raise ValueError(
            f"{where} names the issuer {found.issuer[:200]!r}: write that as url, and"
            " set keys_url if the replicas cannot reach it"
        )
    if not is_https(found.jwks_uri):
        raise ValueError(f"{where} has no jwks_uri with https://: set keys_url")
    if urlsplit(found.jwks_uri).netloc != urlsplit(where).netloc:
        token = ""  # Send the token only to a server that is named in the tokens file.
    return await _get(found.jwks_uri, _Keys, token, tls)


async def _ask_api_server[T](pod: Pod | None, path: str, kind: type[T]) -> T:
    if pod is None:
        raise ValueError(
            "this replica runs in no pod, so the tokens file needs an [[issuer]] with"
            " the cluster's url"
        )
    try:
        token, tls = await asyncio.to_thread(lambda: (pod.token(), pod.tls_context()))
    except OSError as error:
        raise ValueError(
            f"{pod.folder} cannot be read ({error.strerror}): the replica's pod needs"
            " automountServiceAccountToken: true"
        ) from None
    return await _get(pod.api_url + path, kind, token, tls)


def _credentials(issuer: Issuer) -> tuple[str, ssl.SSLContext]:
    try:
        tls = client_tls.verifying(issuer.ca_file)
    except OSError as error:
        raise ValueError(f"{issuer.ca_file}: {error.strerror}") from None
    return issuer.token_file and _read(issuer.token_file).decode().strip(), tls


def _read(file: str) -> bytes:
    with Path(file).open("rb") as source:
        return source.read(MAX_DOCUMENT_BYTES + 1)


async def _get[T](url: str, kind: type[T], token: str, tls: ssl.SSLContext) -> T:
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    connector = aiohttp.TCPConnector(ssl=tls, resolver=SystemResolver())
    async with (
        aiohttp.ClientSession(connector=connector) as session,
        session.get(url, headers=headers, allow_redirects=False) as response,
    ):
        if response.status != 200:
            raise ValueError(f"{url} answered {response.status}")
        content = await read_bounded(response.content.iter_any(), MAX_DOCUMENT_BYTES)
    return _decode(content, kind, url)


def _decode[T](content: bytes | None, kind: type[T], where: str) -> T:
    if content is None or len(content) > MAX_DOCUMENT_BYTES:
        raise ValueError(f"{where} is larger than {MAX_DOCUMENT_BYTES} bytes")
    try:
        return msgspec.json.decode(content, type=kind)
    except (msgspec.DecodeError, RecursionError) as error:
        raise ValueError(f"{where} is not the expected JSON: {error}") from None
