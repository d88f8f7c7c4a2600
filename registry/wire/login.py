"""What the console and `registry login` need to know before a person logs in."""

from msgspec import Struct

from registry.wire.reading import Essential

# The maximum length of a token. Together with its header's name, such a token fits into
# a header line of 8 KiB.
MAX_TOKEN_CHARS = 8_000


class LoginIssuer(Struct, frozen=True):
    """An OpenID provider, and the public client that the registry has there."""

    name: Essential[str]
    url: Essential[str]
    discovery_url: Essential[str]
    client_id: Essential[str]
    scope: Essential[str]


class LoginOptions(Struct):
    """Where people can log in. `cluster` distinguishes clusters at one address."""

    cluster: str
    issuers: Essential[list[LoginIssuer]]
