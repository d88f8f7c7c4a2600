"""Parses URLs such as ``registry://billing/invoices``, which name a service.

All integrations treat a request to such a URL in the same way:

- The instance gets its own address as the ``Host`` header, unless the caller gives one.
- The policy of the service picks the instance, by the headers of the request.
- With ``registry://db;tag=leader/``, each try goes to an instance with that tag.
- ``Attempts`` decides whether the request is sent again.
- A redirect to the instance's own address is a redirect within the service, and all
  instances of a service share their cookies.
"""

import re

SCHEME = "registry"
# The groups are the login with its @, the service name, and the rest of the URL.
SERVICE_URL = re.compile(rf"{SCHEME}://([^/?#]*@)?([^/?#]*)(.*)", re.DOTALL | re.I)
_ZONE = re.compile(r"%[^]]*")


def refuse(registry: object, wrong: type, advice: str) -> None:
    """Raise TypeError if a client of the wrong kind was given."""
    if isinstance(registry, wrong):
        raise TypeError(f"{wrong.__name__} does not work here: {advice}")


def host_header(netloc: str) -> str:
    """Return the ``Host`` header for an address.

    The interface suffix of an IPv6 address (``%eth0``) is removed, because it has a
    meaning only on this machine.

    >>> host_header("[fe80::7%eth0]:9000")
    '[fe80::7]:9000'
    """
    return _ZONE.sub("", netloc)
