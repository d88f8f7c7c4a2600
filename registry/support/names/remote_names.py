"""The names of the services and ids that a link copies from another datacenter.

    shop@west     the service `shop` of the datacenter `west`
    web-1@west    the id of one of its instances
    @west         the sync that keeps these copies: the link

A client cannot register a name or id that contains ``@`` (``MARK``).
"""

from collections.abc import Container

from registry.model import MARK, ServiceName

# A datacenter's name is one DNS label, in lower case as in Consul.
DATACENTER_PATTERN = r"[a-z0-9_-]{1,63}"
# The default name of a datacenter.
UNNAMED = "dc1"
DATACENTER_RULE = "must have 1 to 63 lower-case letters, digits, - and _"
MAX_SUFFIX_LENGTH = len(MARK) + 63
# The value of ``kind`` that a link sends when it reports its status as a sync.
LINK_KIND = "datacenter"
# The regex for the optional `@datacenter` suffix of a name or an id.
SUFFIX_PATTERN = rf"(?:{MARK}{DATACENTER_PATTERN})?"
# The wildcard with which a read asks for all datacenters.
ALL_DATACENTERS = "*"


def is_remote(name: str) -> bool:
    """True for a service, an id or a sync of another datacenter."""
    return MARK in name


def may_be_login(name: str) -> bool:
    """True if a name, such as ``orders:eu@west``, looks like ``user:password@host``."""
    return ":" in name.rpartition(MARK)[0]


def remote_name(name: str, datacenter: str) -> ServiceName:
    """Return the local name for a service of another datacenter: ``shop@west``."""
    return ServiceName(f"{name}{MARK}{datacenter}")


def plain_name(name: str) -> ServiceName:
    """Return a name or an id without its `@datacenter` suffix."""
    return ServiceName(name.partition(MARK)[0])


def datacenter_of(name: str) -> str:
    """Return the datacenter of a service, an id or a sync, or '' if it is local."""
    return name.partition(MARK)[2]


def is_among(name: str, datacenters: Container[str]) -> bool:
    """True if a service is local, or belongs to one of these datacenters."""
    if MARK not in name:
        return True
    return ALL_DATACENTERS in datacenters or datacenter_of(name) in datacenters


def only_its_link(datacenter: str) -> str:
    """Return the reason for refusing a write to another datacenter's service."""
    return (
        f"belongs to the datacenter {datacenter}, and only the link"
        f" {link_name(datacenter)} changes its copy here: send this request to the"
        f" registry of {datacenter}, without {link_name(datacenter)}"
    )


def link_name(datacenter: str) -> str:
    """Return the name of the sync that copies a datacenter."""
    return MARK + datacenter


def linked_datacenter(name: str) -> str:
    """Return a link's datacenter. Users may write ``@west`` or ``west``."""
    return name.removeprefix(MARK)
