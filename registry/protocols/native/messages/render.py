"""Renders instances, services and the cluster as JSON."""

from collections.abc import Callable
from functools import lru_cache
from typing import Any

import orjson

from registry.http.answers import INDEX_HEADER, JSON_TYPE, Headers, Reply
from registry.model import (
    BreakerState,
    CheckResult,
    Drain,
    Instance,
    NamedCheck,
    Status,
)
from registry.protocols.registrations.checks import fields_of
from registry.protocols.schemes import shown_scheme
from registry.state.catalog.causes.cause_kinds import CauseKind, kind_of
from registry.support.names.labels import labels_of
from registry.support.wording.redaction import redact_url
from registry.wire.times import time_of

# Returns the fields of one instance.
FieldsOf = Callable[[Instance], dict[str, object]]

# What follows the last instance of a service's list.
SERVICE_END = b"]}"

_CLOSED = BreakerState.CLOSED


def instance_fields(instance: Instance) -> dict[str, Any]:
    """Return the fields of an instance, without empty ones."""
    registration = instance.registration
    fields: dict[str, object] = {
        "service_id": registration.service_id,
        "host": registration.host,
        "port": registration.port,
        "status": instance.status.value,
        "last_heartbeat": time_of(instance.last_heartbeat_ms),
    }
    if instance.breaker is not None and instance.breaker.state is not _CLOSED:
        fields["breaker"] = instance.breaker.state.value
    if registration.metadata:
        fields["metadata"] = registration.metadata
    if registration.tags:
        fields["tags"] = registration.tags
        if instance.is_elected:
            fields["elected"] = True
    if registration.zone:  # Keep `zone` before `weight`, as in earlier releases.
        fields["zone"] = registration.zone
    fields["weight"] = registration.weight
    fields |= labels_of(registration)
    if registration.health_endpoint:
        fields["health_endpoint"] = redact_url(registration.health_endpoint)
    if registration.check is not None:
        fields["check"] = without_secrets(
            fields_of(registration.check, registration.host)
        )
    if registration.checks:
        fields["checks"] = list(
            map(check_fields, registration.checks, instance.results, strict=False)
        )
    fields["registered_at"] = time_of(registration.registered_at_ms)
    fields["generation"] = registration.generation
    if registration.is_separate:
        fields["separate"] = True
        if (copy := registration.copy) is not None:
            fields["sync"], fields["origin"] = copy.sync, copy.origin
            if datacenter := registration.datacenter:
                fields["datacenter"] = datacenter
                if registration.is_held_back:
                    fields["held_back"] = True
    if scheme := shown_scheme(registration):
        fields["scheme"] = scheme
    return fields


def without_secrets(check: dict[str, object]) -> dict[str, Any]:
    """Return the fields of a check as readers may see them."""
    for name in ("path", "http"):
        if isinstance(url := check.get(name), str):
            check[name] = redact_url(url)
    return check


def check_fields(check: NamedCheck, result: CheckResult) -> dict[str, Any]:
    """Return a check's result. Omit its URL, headers and body: they may be secret."""
    return {
        "id": check.id,
        "name": check.name,
        "kind": check.kind,
        "state": result.state.value,
        "output": result.output,
        "since": time_of(result.since_ms),
    }


def cause_fields(cause: str, status: str = "") -> dict[str, Any]:
    """Return a cause as text for people, and as ``cause_kind`` for programs.

    ``status`` is the status that the cause has led to.
    """
    kind = kind_of(cause)
    # `kind_of` guesses the kind from the cause's text. If someone drains an instance
    # and gives the reason "time limit reached", the text is the same as when a drain
    # ends. But the instance is then still draining, so this cause must be the start of
    # a drain.
    if kind is CauseKind.UNDRAINED and status == Status.DRAINING:
        kind = CauseKind.DRAINED
    return {"cause": cause, "cause_kind": kind}


def detailed_fields(instance: Instance, drain: Drain | None) -> dict[str, object]:
    """Return an instance's fields, including its status's cause and its drain."""
    fields = instance_fields(instance)
    fields |= cause_fields(instance.cause, instance.status)
    if "breaker" in fields and instance.breaker is not None:
        fields["breaker_cause"] = instance.breaker.cause
    # `since_ms` is 0 if the instance was written by an older release, which did not
    # record that time.
    if instance.since_ms:
        fields["since"] = time_of(instance.since_ms)
    if drain is not None:
        details: dict[str, object] = {
            "reason": drain.reason,
            "since": time_of(drain.at_ms),
        }
        if drain.limit_seconds:
            details["limit_seconds"] = drain.limit_seconds
        fields["drain"] = details
    return fields


def rotate(instances: tuple[Instance, ...], at_s: int) -> tuple[Instance, ...]:
    """Rotate the instances, so that a different one is first in each second."""
    start = at_s % len(instances) if instances else 0
    return instances[start:] + instances[:start] if start else instances


def service_head(name: str) -> bytes:
    """Return the body of ``GET /services/{name}`` up to its first instance."""
    return b'{"service_name":' + orjson.dumps(name) + b',"instances":['


def written(service_id: str, status: str, index: int) -> Reply:
    """Return the response to a write that took effect at this index."""
    # Ids have no characters that JSON would escape.
    body = f'{{"service_id":"{service_id}","status":"{status}"}}'.encode()
    return Reply(200, _written_at(index), body)


@lru_cache(4)
def _written_at(index: int) -> Headers:
    return ((INDEX_HEADER, str(index)), JSON_TYPE)
