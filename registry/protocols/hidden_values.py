"""Restores the secrets of a check that a client writes back with `(hidden)` in it.

Responses show `(hidden)` in place of a check's secrets. If a client registers such a
check again, one of two things happens:

1. If the check still sends the same request to the same host and port, it gets the
   stored secrets back. Without this condition, a client could have a secret sent to
   another target, although the client may not read that secret.
2. Otherwise the check becomes a TCP check of its port. Refusing the write would keep a
   live instance unlisted, and dropping the check could keep a dead instance listed.

The check is changed before the command is written to the log, so older replicas need
not support any of this.
"""

from collections.abc import Callable, Sequence

import msgspec
from msgspec.structs import replace

from registry.health.leases.check_plan import is_hidden_header, lacks_secret
from registry.http.warnings import Warn
from registry.model import (
    PROBE_HEADER,
    Check,
    InstanceDescription,
    NamedCheck,
    OtherProbe,
    Registration,
    RegistrationRequest,
)
from registry.state.catalog import limits
from registry.state.catalog.views import Catalog
from registry.support.names.addresses import canonical_host
from registry.support.wording.redaction import (
    HIDDEN,
    has_hidden,
    is_secret_header,
    redact_url,
    restored_url,
)
from registry.wire.fields import invalid

# When searching for stored secrets, look at no more than this many of the newest
# registrations at the request's address.
MAX_AT_ADDRESS = 8
_NOT_STORED = (
    f"has {HIDDEN} in place of a secret, and none is stored for this target, so only"
    " the port is checked: send the real value"
)


def is_written_back(sent: InstanceDescription) -> bool:
    """True if any check in ``sent`` has `(hidden)` in place of a secret."""
    if sent.check is None and not sent.checks:
        return has_hidden(sent.health_endpoint)
    paths = (path for _, path in _unnamed_probes(sent))
    return any(map(has_hidden, paths)) or any(map(lacks_secret, sent.checks))


def formers_of(
    sent: RegistrationRequest, catalog: Catalog, covers: Callable[[str], bool]
) -> list[Registration]:
    """Return the stored registrations in which to look for ``sent``'s secrets.

    These are the registrations that the client may have read and is now sending back:
    those with the same id, and those of the same service at the same address. The
    likeliest one comes first.

    ``covers(name)`` tells whether the client may register a service. A registration of
    another service is returned only if ``covers`` allows that service.
    """
    service_id = sent.service_id or ""
    found = [catalog.copies.get(service_id) if sent.copy else None]
    found.append(catalog.last_holder(service_id))
    keys = catalog.instances.keys_of(sent.name, sent.host, sent.port)
    slots_at = catalog.instances.slots_at
    ids = [i for key in keys for slot in slots_at(key) for i in slot.ids]
    found += map(catalog.registration, reversed(ids[-MAX_AT_ADDRESS:]))
    return [one for one in found if one and (one.name == sent.name or covers(one.name))]


def checks_at_address(
    sent: RegistrationRequest, formers: Sequence[Registration]
) -> tuple[NamedCheck, ...]:
    """Return the stored checks that are at the same host and port as ``sent``.

    ``formers`` holds the stored registrations to search, as ``formers_of`` returns
    them.
    """
    address = canonical_host(sent.host), sent.port
    here = [one for one in formers if (canonical_host(one.host), one.port) == address]
    return tuple(check for one in here for check in one.checks)


def restored(
    sent: RegistrationRequest, formers: Sequence[Registration], warn: Warn
) -> RegistrationRequest:
    """Return ``sent`` with each `(hidden)` replaced by the stored secret.

    The secrets are taken from the stored registrations in ``formers``. If no stored
    secret fits a check, the check becomes a TCP check, and the client gets a warning.

    Raises InvalidField if the checks are too large with their secrets.
    """
    host = canonical_host(sent.host)
    here = [one for one in formers if canonical_host(one.host) == host]

    def usable[P: (Check, OtherProbe)](probe: P, port: int, field: str) -> P:
        path = probe.path
        for former in here:
            for its_port, stored in _unnamed_probes(former, first=field):
                if its_port == port:
                    path = restored_url(path, stored)
        if not has_hidden(path):
            return replace(probe, path=path)
        warn(f"{field} {_NOT_STORED}")
        return replace(probe, kind="tcp", path="")

    endpoint = usable(Check(path=sent.health_endpoint), sent.port, "health_endpoint")
    check = sent.check and usable(sent.check, sent.port, "check")
    if check and check.other:
        check = replace(check, other=usable(check.other, check.other.port, "check"))
    checks = tuple(_usable_named(one, sent, formers, warn) for one in sent.checks)
    if len(msgspec.msgpack.encode(checks)) > limits.MAX_CHECKS_BYTES:
        rule = f"may have at most {limits.MAX_CHECKS_BYTES} bytes with their secrets"
        raise invalid("checks", rule)
    if check is None and endpoint.kind == "tcp":
        check = endpoint
    return replace(sent, health_endpoint=endpoint.path, check=check, checks=checks)


def may_hold_secret(check: NamedCheck) -> bool:
    """True if a check has headers, a body or a URL query. Responses hide those.

    Credentials in the URL are stored as a header, so they count too.
    """
    has_header = any(name != PROBE_HEADER for name, _ in check.headers)
    return has_header or bool(check.body) or "?" in check.path


def without_moved_secrets(
    request: RegistrationRequest, before: Registration, warn: Warn
) -> RegistrationRequest:
    """Keep the secrets of stored checks from being sent to an instance's new host.

    If an instance moves to another host, its checks would send their secrets there. So
    a check that holds secrets and goes to the instance's host is turned into a TCP
    check, with a warning.

    This applies only to checks that were carried over from the old registration
    ``before``, not to checks that the client has sent again. A check that was sent
    again is equal to the stored check, but is a different object. So we compare the
    checks by ``id()``.
    """
    if canonical_host(request.host) == canonical_host(before.host):
        return request
    moved = {id(c) for c in before.checks if not c.host and _names_secret(c)}
    checks = list(request.checks)
    for place, check in enumerate(checks):
        if id(check) in moved and not check.is_reported:
            checks[place] = _as_port_check(check)
            warn(
                f"the check {check.id} may hold secrets, so at the new address only"
                " the port is checked: register the check again"
            )
    return replace(request, checks=tuple(checks))


def _names_secret(check: NamedCheck) -> bool:
    """True if a check has a body, or a header or URL part that looks secret.

    ``without_moved_secrets`` turns such a check into a TCP check when the instance's
    host changes. A TCP check would miss HTTP errors, so a check must stay an HTTP check
    if it has only harmless parts. The query `?full=1` or the header `Accept`, for
    example, do not count as secret.
    """
    has_header = any(is_secret_header(name) for name, _ in check.headers)
    return has_header or bool(check.body) or redact_url(check.path) != check.path


def _unnamed_probes(one: InstanceDescription, first: str = "") -> list[tuple[int, str]]:
    """Return (port, path) for the probes in ``check`` and ``health_endpoint``.

    If the argument ``first`` is "check", the list begins with the probes of the field
    ``check``. Otherwise it begins with ``health_endpoint``.
    """
    endpoint = (one.port, one.health_endpoint)
    if (check := one.check) is None:
        return [endpoint]
    found = [(one.port, check.path)]
    if check.other is not None:
        found.append((check.other.port, check.other.path))
    return [*found, endpoint] if first == "check" else [endpoint, *found]


def _usable_named(
    check: NamedCheck,
    owner: InstanceDescription,
    formers: Sequence[Registration],
    warn: Warn,
) -> NamedCheck:
    if not lacks_secret(check):
        return check
    for former in formers:
        stored = _counterpart(check, former)
        if stored is None or restored_url(check.path, stored.path) != stored.path:
            continue
        # Some responses omit the headers and the body, so treat absent headers or an
        # absent body like `(hidden)`.
        body = stored.body if check.body in ("", HIDDEN) else check.body
        headers = _headers(check, stored)
        whole = replace(check, path=stored.path, headers=headers, body=body)
        if _target(whole, owner) == _target(stored, former) and not lacks_secret(whole):
            return whole
    warn(f"the check {check.id} {_NOT_STORED}")
    return _as_port_check(check)


def _as_port_check(check: NamedCheck) -> NamedCheck:
    return replace(check, kind="tcp", path="", method="", headers=(), body="")


def _counterpart(check: NamedCheck, former: Registration) -> NamedCheck | None:
    """Find the stored check by id, or else by path, as clients may omit the id."""
    page = check.path.partition("?")[0]
    found = [one for one in former.checks if one.id == check.id] or [
        one for one in former.checks if one.path.partition("?")[0] == page
    ]
    return found[0] if len(found) == 1 else None


def _headers(check: NamedCheck, stored: NamedCheck) -> tuple[tuple[str, str], ...]:
    sent = [pair for pair in check.headers if pair[0] != PROBE_HEADER]
    if not sent:
        return stored.headers
    hidden = {name.lower() for name, value in sent if is_hidden_header(value)}
    kept = [p for p in stored.headers if p[0].lower() in hidden or p[0] == PROBE_HEADER]
    names = {name.lower() for name, _ in kept}
    return (*(pair for pair in sent if pair[0].lower() not in names), *kept)


def _target(check: NamedCheck, owner: InstanceDescription) -> object:
    """Return the settings that decide where a probe goes, apart from its URL."""
    return (
        (check.kind, check.method or "GET"),
        (canonical_host(check.host or owner.host), check.port or owner.port),
        (check.uses_tls, check.server_name, check.skips_verification),
        [value for name, value in check.headers if name.lower() == "host"],
    )
