"""What the console and `registry login` need to know before a person logs in."""

from msgspec import Struct

from registry.wire.reading import Essential

# The maximum length of a token. Together with its header's name, such a token fits into
# a header line of 8 KiB.
MAX_TOKEN_CHARS = 8_000


class LoginIssuer(Struct, frozen=True):
    """An OpenID provider at which people can log in.

    `client_id` is the id under which the provider knows the registry. That is a public
    OAuth client, which means that it has no secret.
    """

    name: Essential[str]
    url: Essential[str]
    discovery_url: Essential[str]
    client_id: Essential[str]
    scope: Essential[str]


class LoginOptions(Struct):
    """The OpenID providers at which people can log in.

    `cluster` identifies this cluster. With it, a client can notice that a different
    cluster now answers at the address for which it has saved a login.
    """

    cluster: str
    issuers: Essential[list[LoginIssuer]]
