"""What `registry login` reads from an OpenID provider."""

import msgspec


class Provider(msgspec.Struct, frozen=True):
    """The parts of a discovery document that a login needs."""

    issuer: str
    authorization_endpoint: str
    token_endpoint: str
    revocation_endpoint: str = ""


class TokenResponse(msgspec.Struct):
    id_token: str
    refresh_token: str = ""


class IdClaims(msgspec.Struct):
    iat: float
    exp: float
    nonce: str = ""
