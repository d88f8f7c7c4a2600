"""The format of the file in which `registry login` saves logins.

This is a stored format, so it must stay compatible.
"""

import time
from math import inf

import msgspec

from registry.wire.login import LoginIssuer
from registry.wire.openid import Provider
from registry.wire.reading import Essential

VERSION = 1
# A token is not sent if it expires within this time, as it could expire on the way.
MARGIN_S = 2.0


class Tokens(msgspec.Struct, frozen=True):
    """A provider's tokens. Their times are measured by this machine's clock."""

    id_token: str
    # Empty if the login cannot be renewed.
    refresh_token: str
    issued_s: float
    life_s: float


class Login(msgspec.Struct, frozen=True):
    """The login for the replicas at ``urls``. No two logins share a URL."""

    urls: list[str]
    cluster: str
    issuer: LoginIssuer
    provider: Provider
    tokens: Tokens

    def age_s(self) -> float:
        """Return the age of the ID token; infinite if the clock was set back."""
        age_s = time.time() - self.tokens.issued_s
        return age_s if age_s >= 0 else inf

    def has_expired(self) -> bool:
        return self.age_s() >= self.tokens.life_s - MARGIN_S

    def is_due(self) -> bool:
        """True if the ID token can be renewed, and half its life is over."""
        return bool(self.tokens.refresh_token) and self.age_s() > self.tokens.life_s / 2


class LoginFile(msgspec.Struct):
    version: Essential[int]
    logins: list[Login]
