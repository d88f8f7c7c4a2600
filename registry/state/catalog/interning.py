"""Interning: equal values in different registrations share one object in memory.

A decoder creates a new object for each occurrence of a value. With 100,000
registrations of a few hundred services, sharing those objects saves two thirds of the
catalog's memory. Lookups are also faster when equal strings are the same object.

Tags, zones and versions nearly always repeat, so all of them are interned. Hosts and
metadata may differ for each registration, so they go through a bounded cache of recent
values. That works because the instances of a service tend to register together. A table
of all values would cost more than it saves if few values repeat.

A new registration takes its name from its service, if the service exists. We do not
intern that name, as short jobs may invent a new one each time. For 100,000 such names,
Python's table of interned strings needs 15 MB, and twice that whenever it is rebuilt.
Only names from a snapshot are interned, because several of its sections repeat them.

A shared value is exactly equal to the original, including its types and the order of
its keys. Sharing therefore cannot make replicas behave differently (invariant I1).
"""

from collections.abc import Callable
from functools import lru_cache
from sys import intern
from typing import Any

import msgspec
from msgspec.structs import fields, force_setattr, replace

from registry.model import (
    Check,
    InstanceDescription,
    MetadataValue,
    Registration,
    Transition,
    description_of,
)
from registry.state.catalog.commands import Dependency
from registry.state.catalog.records import Lease

Metadata = dict[str, MetadataValue]

# The size of each cache of recent values. A full cache takes up to about 10 MB.
REMEMBERED = 4_096
# Metadata, tags and checks that are larger than this when encoded are not shared,
# because large values rarely repeat.
MAX_SHARED_BYTES = 512

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(dict[str, MetadataValue]).decode
_decode_check = msgspec.msgpack.Decoder(Check).decode


@lru_cache(REMEMBERED)
def shared_host(host: str) -> str:
    """Return a shared string object that is equal to ``host``."""
    return host


@lru_cache(REMEMBERED)
def shared_seconds(seconds: float) -> float:
    """Return a shared float object with this value.

    Do not pass zero: the cache treats 0.0 and -0.0 as equal, and could swap them.
    """
    return seconds


def shared_tags(tags: tuple[str, ...]) -> tuple[str, ...]:
    """Return an equal tuple of tags that shares memory with earlier ones."""
    if len(_encode(tags)) <= MAX_SHARED_BYTES:
        return _tags(tags)
    return tuple(map(intern, tags))


@lru_cache(REMEMBERED)
def _tags(tags: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(map(intern, tags))


def shared_check(check: Check) -> Check:
    """Return a shared check object that is equal to this check.

    The cache compares the encoded bytes, not the checks. Two checks can be equal but
    encode differently, because a default value is kept if the client sent it.
    """
    encoded = _encode(check)
    return _check(encoded) if len(encoded) <= MAX_SHARED_BYTES else check


@lru_cache(REMEMBERED)
def _check(encoded: bytes) -> Check:
    return _decode_check(encoded)


def shared_metadata(metadata: Metadata) -> Metadata:
    """Return a shared dict that is equal to ``metadata``. Do not modify it."""
    encoded = _encode(metadata)
    return _metadata(encoded) if len(encoded) <= MAX_SHARED_BYTES else metadata


def decoded_metadata(encoded: bytes) -> Metadata:
    """Decode metadata and share it, like ``shared_metadata``. May raise DecodeError."""
    return _metadata(encoded) if len(encoded) <= MAX_SHARED_BYTES else _decode(encoded)


@lru_cache(REMEMBERED)
def _metadata(encoded: bytes) -> Metadata:
    return _decode(encoded)


# The function that interns each field of an InstanceDescription. Other string fields
# use ``intern``, and numbers are not shared.
_SHARED_BY: dict[str, Callable[[Any], Any]] = {
    "name": intern,
    "host": shared_host,
    "origin": shared_host,
    "machine": lambda names: tuple(map(shared_host, names)),
    "metadata": shared_metadata,
    "tags": shared_tags,
    "check": shared_check,
}
_SHARED_FIELDS = tuple(
    (place, field.name, _SHARED_BY.get(field.name, intern))
    for place, field in enumerate(fields(InstanceDescription))
    if field.name in _SHARED_BY or field.type is str
)


def shared_description(instance: InstanceDescription, name: str) -> list[Any]:
    """Return the field values of an instance's description, interned.

    ``name`` is the string object to use for the first field, the service's name.
    """
    values = list(description_of(instance))
    values[0] = name
    for place, _, shared in _SHARED_FIELDS[1:]:
        value = values[place]
        if value or shared is shared_metadata:  # An empty dict takes memory, too.
            values[place] = shared(value)
    return values


def share(registration: Registration) -> Registration:
    """Replace the values of a registration by shared ones; return the registration.

    The registration is modified in place, so nothing else may be using it yet.
    """
    for _, name, shared in _SHARED_FIELDS:
        value = getattr(registration, name)
        if value or shared is shared_metadata:
            force_setattr(registration, name, shared(value))
    if registration.ttl_seconds:
        ttl_s = shared_seconds(registration.ttl_seconds)
        force_setattr(registration, "ttl_seconds", ttl_s)
    return registration


def share_lease(lease: Lease) -> Lease:
    """Replace the values of a new lease by shared ones; return the lease."""
    registration = share(lease.registration)
    if lease.renewed_at == registration.generation:
        force_setattr(lease, "renewed_at", registration.generation)
    if lease.heartbeat_ms == registration.registered_at_ms:
        force_setattr(lease, "heartbeat_ms", registration.registered_at_ms)
    return lease


def share_transition(transition: Transition, lease: Lease | None) -> Transition:
    """Return an equal transition that shares values with its registration."""
    position, at_ms = transition.position, transition.at_ms
    service_id, host = transition.service_id, transition.host
    if lease is not None:
        registration = lease.registration
        service_id = registration.service_id
        if position == registration.generation:
            position = registration.generation
        if at_ms == registration.registered_at_ms:
            at_ms = registration.registered_at_ms
        if host == registration.host:
            host = registration.host
    return Transition(
        position,
        at_ms,
        service_id,
        host,
        transition.port,
        intern(transition.before),
        intern(transition.after),
        intern(transition.cause),
    )


def shared_dependency(dependency: Dependency) -> Dependency:
    """Return an equal dependency whose texts are shared."""
    service, named_by, caller = map(intern, dependency.key)
    return replace(
        dependency,
        key=(service, named_by, caller),
        address=shared_host(dependency.address),
        ways=_tags(dependency.ways),
    )
