"""Clients write the addresses of services in several ways.

The workloads and their judges know each service by its canonical host.
"""

from itertools import chain
from random import Random

from registry.state.catalog.commands import Key
from registry.state.catalog.instances.merging import canonical
from registry.state.catalog.views import Catalog
from tests.programs.simulation.judge import Judge


def address(number: int) -> str:
    """Return a host of which there are several spellings."""
    return f"fd00::a{number:x}"


def spelled(host: str, random: Random) -> str:
    """Return the host as some client writes it."""
    if random.random() < 0.5:
        return host
    if ":" not in host:
        return host.upper()
    return random.choice((host.upper(), f"[{host}]", host.replace("::", ":0:0::")))


def stored(catalog: Catalog, key: Key) -> Key:
    """Return the key that an instance has there; the same one if it is absent."""
    return next(iter(catalog.instances.keys_of(*key)), key)


def others(catalog: Catalog) -> list[Key]:
    """Return what is stored under another spelling than the canonical one."""
    keys = chain((key for key, _ in catalog.drains.all()), catalog.instances.own_keys())
    return [key for key in dict.fromkeys(keys) if canonical(key) is not key]


def demand_one_spelling(catalog: Catalog, judge: Judge) -> None:
    """Once an upgrade is finalized, each address is there once."""
    if not catalog.rules.addresses_by_value:
        judge.violated("the upgrade is finalized, and addresses are compared by text")
    for key in others(catalog):
        judge.violated(f"the upgrade is finalized, and there still is {key}")
