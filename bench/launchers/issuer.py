"""An issuer of signed tokens, as a cluster of Kubernetes is one."""

import time
from typing import Any

import jwt
from cryptography.hazmat.primitives.asymmetric import ec
from jwt.algorithms import ECAlgorithm

from registry.http.access import token_file
from registry.http.access.accounts import ACCOUNT_PREFIX, AUDIENCE
from registry.http.access.gate import Gate
from registry.http.access.grants import Grant
from registry.http.access.logins import KeySet, usable_keys
from registry.http.request import ConnectionPeer

URL = "https://cluster.invalid"
LIFE_S = 600


def entry(*lines: str) -> str:
    return "\n".join(("[[token]]", 'name = "pods"', *lines, ""))


SHOP = entry('service_account = "shop/*"', 'register = "{name}"', 'discover = "*"')


class Signer:
    """One key."""

    def __init__(self, key_id: str = "first") -> None:
        self._key = ec.generate_private_key(ec.SECP256R1())
        public = ECAlgorithm.to_jwk(self._key.public_key(), as_dict=True)
        self.jwk: dict[str, Any] = {**public, "kid": key_id}

    def token(self, account: str = "shop/web", **changes: object) -> str:
        """Return a token near the greatest length. None leaves a claim out."""
        claims = {
            "iss": URL,
            "sub": ACCOUNT_PREFIX + account.replace("/", ":"),
            "aud": [AUDIENCE],
            "exp": time.time() + LIFE_S,
            "padding": "x" * 2_600,
        } | changes
        given = {name: value for name, value in claims.items() if value is not None}
        return jwt.encode(
            given, jwt.Key.load(self._key, "ES256"), headers={"kid": self.jwk["kid"]}
        )


CLUSTER = Signer()


def trusting(text: str = SHOP, **signers: Signer) -> Gate:
    """Return a gate that has the key of each issuer, by default that of CLUSTER."""
    tokens = token_file.read(text)
    gate = Gate(tokens)
    for issuer in tokens.issuers:
        keys = usable_keys([signers.get(issuer.name, CLUSTER).jwk])
        gate.logins.key_sets[issuer.source] = KeySet(issuer.url or URL, keys)
    return gate


def admit(gate: Gate, token: str, *certificate: str) -> Grant:
    grant = gate.admit(
        ConnectionPeer("192.0.2.1", names=certificate), f"Bearer {token}"
    )
    assert grant is not None
    return grant
