"""The names of the services and ids that a link copies from another datacenter.

    shop@west     the service `shop` of the datacenter `west`
    web-1@west    the id of one of its instances
    @west         the sync that keeps these copies: the link

No name or id that a client can register has the ``MARK``.
"""

from collections.abc import Container

from registry.model import MARK, ServiceName

# One label of DNS, in lower case as in Consul.
DATACENTER_PATTERN = r"[a-z0-9_-]{1,63}"
# The name of a datacenter that has not been given one.
UNNAMED = "dc1"
DATACENTER_RULE = "must have 1 to 63 lower-case letters, digits, - and _"
MAX_SUFFIX_LENGTH = len(MARK) + 63
# The ``kind`` in the reports of a link.
LINK_KIND = "datacenter"
# The regex for the optional `@datacenter` suffix of a name or an id.
SUFFIX_PATTERN = rf"(?:{MARK}{DATACENTER_PATTERN})?"
# The wildcard with which a read asks for all datacenters.
ALL_DATACENTERS = "*"


def is_remote(name: str) -> bool:
    """True for a service, an id or a sync of another datacenter."""
    return MARK in name


def may_be_login(name: str) -> bool:
    """True if a name reads like ``user:password@host``, as ``orders:eu@west`` does."""
    return ":" in name.rpartition(MARK)[0]


def remote_name(name: str, datacenter: str) -> ServiceName:
    """Return what a service of another datacenter is called here."""
    return ServiceName(f"{name}{MARK}{datacenter}")


def plain_name(name: str) -> ServiceName:
    """Return a name or an id without its `@datacenter` suffix."""
    return ServiceName(name.partition(MARK)[0])


def datacenter_of(name: str) -> str:
    """Return the datacenter of a service, an id or a sync, or '' if it is local."""
    return name.partition(MARK)[2]


def is_among(name: str, datacenters: Container[str]) -> bool:
    """True if a service is our own, or belongs to one of these datacenters."""
    if MARK not in name:
        return True
    return ALL_DATACENTERS in datacenters or datacenter_of(name) in datacenters


def only_its_link(datacenter: str) -> str:
    """Return why a write to a remote service or instance is refused."""
    return (
        f"belongs to the datacenter {datacenter}, and only the link"
        f" {link_name(datacenter)} changes its copy here: send this request to the"
        f" registry of {datacenter}, without {link_name(datacenter)}"
    )


def link_name(datacenter: str) -> str:
    """Return the name of the sync that copies a datacenter."""
    return MARK + datacenter


def linked_datacenter(name: str) -> str:
    """Return the datacenter of a link that a user calls ``@west`` or ``west``."""
    return name.removeprefix(MARK)
