"""The names of what a link has copied from another datacenter. Pure.

    shop@west     the service `shop` of the datacenter `west`
    web-1@west    the id of one of its instances
    @west         the sync that keeps these copies: the link

No name or id that a client can register has the ``MARK``.
"""

from registry.model import MARK, ServiceName

# One label of DNS, in lower case as in Consul.
DATACENTER_PATTERN = r"[a-z0-9_-]{1,63}"
DATACENTER_RULE = "must have 1 to 63 lower-case letters, digits, - and _"
# The ``kind`` in the reports of a link.
LINK_KIND = "datacenter"
# What may follow the pattern of a name or an id.
SUFFIX_PATTERN = rf"(?:{MARK}{DATACENTER_PATTERN})?"


def is_remote(name: str) -> bool:
    """True for a service, an id or a sync of another datacenter."""
    return MARK in name


def remote_name(name: str, datacenter: str) -> ServiceName:
    """Return what a service of another datacenter is called here."""
    return ServiceName(f"{name}{MARK}{datacenter}")


def plain_name(name: str) -> ServiceName:
    """Return a name or an id as its own datacenter has it."""
    return ServiceName(name.partition(MARK)[0])


def datacenter_of(name: str) -> str:
    """Return the datacenter of a service, an id or a sync; empty: it is ours."""
    return name.partition(MARK)[2]


def link_name(datacenter: str) -> str:
    """Return the name of the sync that copies a datacenter."""
    return MARK + datacenter
