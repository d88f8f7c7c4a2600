"""Writes the findings of `registry why`: what is wrong, and what to try."""

import shlex
from collections.abc import Iterator, Mapping
from urllib.parse import urlsplit

import msgspec

from registry.diagnosis.client_troubles import findings_about
from registry.diagnosis.refusals import Refusal, Warned
from registry.diagnosis.replica_rules import LAGGING
from registry.discovery.machines.records import Machine
from registry.health.leases.check_plan import (
    CheckSettings,
    lacks_secret,
    plan_of,
    plans_of,
)
from registry.health.probes.causes import ProbeFailure, failure_in
from registry.model import (
    BreakerState,
    CheckResult,
    CheckState,
    Copy,
    Drain,
    Instance,
    NamedCheck,
    Registration,
    ServiceId,
    Status,
    Transition,
)
from registry.ports import ClusterView, ProbeTarget
from registry.replication.readiness import EVICTIONS_HELD, is_leader_silent, lag_text
from registry.state.catalog.causes import cause_kinds, cause_texts
from registry.state.catalog.causes.cause_kinds import (
    BY_SOURCE,
    EXPIRIES,
    CauseKind,
    kind_of,
    mentions_check,
)
from registry.state.catalog.causes.cause_wording import cause_text
from registry.state.catalog.instances.named_checks import (
    awaits_probe,
    awaits_report,
    is_overdue,
)
from registry.support.names.addresses import host_port, is_loopback
from registry.support.names.remote_names import datacenter_of, is_remote, plain_name
from registry.support.wording.enumerations import listed
from registry.support.wording.redaction import redact_url
from registry.wire.advice import ADVICE, COMPLAINTS, CORRECT_THE_REQUEST, finding
from registry.wire.explanations import MAX_GONE, ClientTrouble, Matched
from registry.wire.findings import Finding
from registry.wire.times import time_of

# Maps each kind of cause of an instance's status to an entry of ``ADVICE``.
_ADVICE_BY_KIND = {
    **dict.fromkeys(BY_SOURCE, "unhealthy_at_source"),
    CauseKind.REPORTED_UNHEALTHY: "reported_unhealthy",
    CauseKind.PARTLY_REACHABLE: "partly_reachable",
    CauseKind.FLAPPING: "flapping",
    CauseKind.PORT_CLOSED: "port_closed",
    CauseKind.LEASE_EXPIRED: "lease_expired",
}
# Maps a probe failure to an entry of ``ADVICE``. The default is "check_failed".
_ADVICE_BY_FAILURE = {
    ProbeFailure.DENIED: "check_denied",
    ProbeFailure.AT_LOOPBACK: "check_at_loopback",
    ProbeFailure.AFTER_REDIRECT: "check_redirected",
    ProbeFailure.REFUSED: "check_refused",
    ProbeFailure.UNREACHABLE: "check_unreachable",
    ProbeFailure.TIMED_OUT: "check_timed_out",
    ProbeFailure.CERTIFICATE: "check_certificate",
    ProbeFailure.UNKNOWN_HOST: "check_unknown_host",
    ProbeFailure.NOT_UNDERSTOOD: "check_protocol",
}
# A named check has its own TLS settings, so the advice refers to those settings.
_ADVICE_FOR_NAMED_CHECK = _ADVICE_BY_FAILURE | {
    ProbeFailure.CERTIFICATE: "check_tls",
    ProbeFailure.HANDSHAKE: "check_tls",
}
# How a probe fails if a network policy blocks it. kube-router rejects the connection;
# Calico and Cilium drop the packets.
_BLOCKED = (ProbeFailure.REFUSED, ProbeFailure.UNREACHABLE, ProbeFailure.TIMED_OUT)

# The text for each breaker state. A message appends "since" and the time.
BREAKERS = {
    BreakerState.OPEN: "is cut off",
    BreakerState.HALF_OPEN: "gets only trial calls",
    BreakerState.FORCED_OPEN: "is cut off by an operator",
    BreakerState.DISABLED: "has its breaker switched off by an operator",
    BreakerState.MONITOR: "would be cut off (its policy only monitors)",
}

MAX_UNROUTED = 5
# A message names at most this many of the services at one address.
MAX_SHARING = 8


class Explanation(msgspec.Struct):
    """Everything that one replica knows about one query. ``Why`` fills it in."""

    query: str
    matched: Matched
    # The names of the matching services, up to a limit.
    names: tuple[str, ...]
    view: ClusterView
    nearest: tuple[str, ...]
    total: int = 0
    healthy: int = 0
    instances: tuple[Instance, ...] = ()
    drains: tuple[tuple[ServiceId, Drain], ...] = ()
    # The instances that have several registrations. The key is the id that lookups show
    # for the instance, and the value holds the ids of all its registrations.
    sharing: Mapping[ServiceId, tuple[ServiceId, ...]] = {}
    # The last transition of each instance that is gone, newest first.
    gone: tuple[Transition, ...] = ()
    history: tuple[Transition, ...] = ()
    # Addresses that several services use, with the names of the services.
    shared: tuple[tuple[str, tuple[str, ...]], ...] = ()
    refusals: tuple[Refusal, ...] = ()
    findings: tuple[Finding, ...] = ()
    # Services that list ejected instances, because no others are left.
    panicking: tuple[str, ...] = ()
    # Each warning with the time when it was last seen, newest first.
    warnings: tuple[tuple[Warned, int], ...] = ()
    # Instances that are draining only because they are in maintenance.
    in_maintenance: frozenset[ServiceId] = frozenset()
    # Hosts that this replica has failed to resolve for DNS or xDS, and why.
    unresolved: tuple[tuple[str, str], ...] = ()
    # Maps a registration's id to the id that its client uses, if the two differ.
    client_ids: Mapping[ServiceId, str] = {}
    # The machines that the query names, and the unhealthy machines on which the
    # matching instances run.
    machines: tuple[Machine, ...] = ()
    # The (registration, check) pairs for which a response body is stored.
    with_body: frozenset[tuple[ServiceId, str]] = frozenset()
    # The registrations in ``gone`` that a heartbeat would revive.
    revivable: Mapping[ServiceId, Registration] = {}
    # The addresses in ``shared`` at which every instance has opted to share its
    # address.
    shared_by_choice: frozenset[str] = frozenset()
    # The service of each registration, if the response is about several services.
    service_names: Mapping[ServiceId, str] = {}
    # Recent troubles of the matching services' clients, or of the client at the queried
    # host.
    client_troubles: tuple[ClientTrouble, ...] = ()
    # The registrations that a sync has created, including ended ones. The value names
    # the sync, and what the sync has copied, such as a pod.
    copies: Mapping[ServiceId, Copy] = {}
    # Findings about the syncs that created the registrations in ``copies``.
    of_syncs: tuple[Finding, ...] = ()
    # The services that have lost an instance on the queried host. The value is a
    # finding about the service's last loss. This field is filled only if the query is a
    # host that still has instances.
    lost: Mapping[str, Finding] = {}
    # The healthy instances that get no calls, because no route of the policy leads to
    # them.
    unrouted: tuple[Instance, ...] = ()
    # Maps a service to its versions that intentionally get no calls. Only the versions
    # in ``instances`` are included.
    held_back: dict[str, list[str]] = {}
    # Findings about instances that are blocked from a name, because another token's
    # service had that name first.
    barred: tuple[Finding, ...] = ()
    # The linked datacenters that are relevant to the response, and findings about the
    # links to them.
    links: tuple[str, ...] = ()
    of_links: tuple[Finding, ...] = ()
    # Findings about heartbeats that were refused because their token was removed or had
    # expired.
    of_tokens: tuple[Finding, ...] = ()
    # The services whose checks may be blocked by a Kubernetes network policy.
    blocked: tuple[str, ...] = ()
    # The ids of dead instances that other instances have replaced.
    replaced: frozenset[ServiceId] = frozenset()


def findings_of(known: Explanation, settings: CheckSettings) -> Iterator[Finding]:
    """Yield the findings, starting with those that concern the whole response."""
    yield from _of_replica(known.view)
    yield from known.of_links
    if known.matched == "nothing":
        meant = f"did you mean {', '.join(known.nearest)}?" if known.nearest else ""
        text = f"nothing is known as {known.query}" + " here" * bool(known.links)
        yield Finding("unknown", text, meant or ADVICE["unknown"])
    elif not (known.total or known.machines or _is_only_remote(known)):
        advice = ADVICE["no_copy_left" if known.copies else "none_left"]
        text = f"{known.query}: no instance is registered now"
        yield Finding("none_left", text, advice)
    elif known.total and not known.healthy:
        yield Finding("none_healthy", f"{known.healthy} of {known.total} healthy")
    yield from findings_about(known.client_troubles)
    yield from known.of_tokens
    yield from known.of_syncs
    if known.blocked:
        text = f"{listed(known.blocked, MAX_SHARING)}: no health check gets an answer"
        yield finding("network_policy", text)
    for name in known.panicking:
        text = f"{name}: all healthy instances are cut off, so they are listed anyway"
        yield finding("panic", text)
    yield from _unrouted(known.unrouted)
    for name, versions in known.held_back.items():
        some = listed([version or "(none)" for version in versions], MAX_UNROUTED)
        text = f"{name}: its policy gives version {some} a share of 0 %, so no calls"
        yield Finding("held_back", f"{text} go there")
    yield from known.barred
    for machine in known.machines:
        yield from _of_machine(machine, known, settings)
    for instance in filter(_is_unwell, known.instances):
        yield from _of_instance(instance, known, settings)
    for r in (instance.registration for instance in known.instances):
        if any(map(lacks_secret, filter(None, (r.probed, *r.checks)))):
            text = f"{_where(r, known)}: a check has (hidden) in place of its secret"
            yield finding("check_lacks_secret", f"{text}, so it only tries the port")
    # Remove duplicates: the instances at one address share one breaker.
    yield from dict.fromkeys(f for i in known.instances for f in _of_breaker(i, known))
    for host, reason in known.unresolved:
        text = f"{host} has no address ({reason}), so DNS and xDS leave it out"
        yield finding("unresolved", text)
    yield from (_gone(end, known) for end in known.gone[:MAX_GONE])
    for address, names in known.shared:
        text = (
            f"{address} is used by {len(names)} services: {listed(names, MAX_SHARING)}"
        )
        if address in known.shared_by_choice:
            yield Finding("shared_address", f"{text}; they share it by choice")
        else:
            yield finding("shared_address", text)
    if known.refusals:
        yield _refused(known.refusals)
    for warned, at_ms in known.warnings:
        source = f"{warned.request} from {warned.peer} at {time_of(at_ms)}"
        # The finding needs no advice, as the warning's text says what to do.
        yield Finding("warned", f"{source}: {warned.text}", "")


def _is_only_remote(known: Explanation) -> bool:
    """True if the query names a link, or something found only in other datacenters."""
    return is_remote(known.query) or (bool(known.of_links) and not known.names)


def _unrouted(instances: tuple[Instance, ...]) -> Iterator[Finding]:
    addresses: dict[str, list[str]] = {}
    for one in (instance.registration for instance in instances):
        addresses.setdefault(one.name, []).append(host_port(one.host, one.port))
    for name, own in addresses.items():
        text = f"{name}: no route of its policy leads to {listed(own, MAX_UNROUTED)}"
        yield finding("unrouted", text, name=shlex.quote(name))


def _of_replica(view: ClusterView) -> Iterator[Finding]:
    if not view.caught_up:
        text = "this replica has not caught up, so its answer may be old"
        yield finding("not_caught_up", text)
    if is_leader_silent(view):
        text = "this replica hears no leader, so its answer may be old"
        yield finding("leader_silent", text)
    elif LAGGING in view.degraded:
        text = f"this replica is {lag_text(view)}, so its answer may be old"
        yield finding(LAGGING, text)
    if EVICTIONS_HELD in view.degraded:
        yield finding(EVICTIONS_HELD, COMPLAINTS[EVICTIONS_HELD])


def gone_text(end: Transition, where: str, ids: str) -> str:
    """Say when and why a registration has ended."""
    since = time_of(end.at_ms)
    return f"{where} is gone since {since}: {end.cause} ({ids})"


def _gone(end: Transition, known: Explanation) -> Finding:
    kind = kind_of(end.cause)
    code = "expired" if kind in EXPIRIES else "gone"
    text = gone_text(end, _where(end, known), _ids(end.service_id, known))
    if there := datacenter_of(end.service_id):
        return Finding(code, f"{text}; it came from the datacenter {there}")
    if (copy := known.copies.get(end.service_id)) is not None:
        return Finding(code, f"{text}; it came from {copy.origin}")
    if kind is CauseKind.REPLACED and end.service_id in known.revivable:
        return Finding(code, text, _advice_on_replaced(known.revivable[end.service_id]))
    if kind is CauseKind.FAILING_TOO_LONG:
        return Finding(code, text, ADVICE["failed_too_long"])
    return Finding(code, text, ADVICE.get(code, ""))


def _advice_on_replaced(r: Registration) -> str:
    """Return the advice for a replaced registration, worded for its protocol."""
    way_back = "let it register again under its id"
    if r.ttl_seconds:
        way_back = "its next heartbeat brings it back"
    opt_out = "`exclusive: false`"
    if r.protocol == "eureka":
        opt_out = 'the metadata `registry.exclusive: "false"`'
    elif r.protocol == "consul":
        opt_out = '`"Meta": {"registry-exclusive": "false"}`'
        if any(check.is_reported and check.ttl_seconds for check in r.checks):
            way_back = "the next report of its TTL check brings it back"
    return ADVICE["replaced"].format(way_back=way_back, opt_out=opt_out)


def _where(one: Registration | Transition, known: Explanation) -> str:
    address = host_port(one.host, one.port)
    name = known.service_names.get(one.service_id)
    return f"{name} at {address}" if name else address


def _ids(service_id: ServiceId, known: Explanation) -> str:
    client_id = known.client_ids.get(service_id)
    return f"{service_id}, client's id {client_id}" if client_id else service_id


def _of_machine(
    machine: Machine, known: Explanation, settings: CheckSettings
) -> Iterator[Finding]:
    name = shlex.quote(machine.name)
    for record in machine.records:
        r, maintenance = record.shown.registration, record.maintenance
        if maintenance is not None:
            since = time_of(maintenance.at_ms)
            text = f"machine {machine.name} is in maintenance since {since}"
            text = ": ".join(filter(None, (text, maintenance.reason)))
            yield finding("machine_draining", text, machine=name)
        for check, result in _checks_not_passing(record.shown):
            state = result.state.value
            text = f"machine {machine.name}: {_check_text(check, result)}"
            advice = ADVICE["machine_check"].format(machine=name)
            if result.state is CheckState.WARNING or not check.is_reported:
                advice = _advice_on_check(r, check, result, known, settings)
            yield Finding(f"machine_check_{state}", text, advice)


def _refused(refusals: tuple[Refusal, ...]) -> Finding:
    newest = refusals[0]
    text = (
        f"requests refused here: {len(refusals)}, the last at {time_of(newest.at_ms)}:"
        f" {newest.request} from {newest.peer}: {newest.detail}"
    )
    advice = ADVICE.get(newest.code, CORRECT_THE_REQUEST)
    return Finding("refused", text, f"{advice} ({newest.code})")


def _of_instance(
    instance: Instance, known: Explanation, settings: CheckSettings
) -> Iterator[Finding]:
    """Yield a finding about an instance's status, and findings about its bad checks.

    The check that caused the status gets no finding of its own.
    """
    r, status = instance.registration, instance.status
    address = _where(r, known)
    if r.is_separate or r.service_id in known.client_ids or status is Status.HEALTHY:
        address += f" ({_ids(r.service_id, known)})"
    # ``since_ms`` is 0 if an older version wrote the status without a time.
    since = f" since {time_of(instance.since_ms)}" if instance.since_ms else ""
    text = f"{address} is {status.value}{since}: {instance.cause}"
    not_passing = _checks_not_passing(instance)
    blamed = next((pair for pair in not_passing if _is_cause(instance, *pair)), None)
    machine = next((each for each in known.machines if each.holds(instance)), None)
    if r.datacenter:
        advice = ADVICE["remote_instance"].format(id=plain_name(r.service_id))
    elif machine is not None:
        name = shlex.quote(machine.name)
        advice = ADVICE[f"machine_{status.value}"].format(machine=name)
    elif r.service_id in known.replaced:
        advice, not_passing = ADVICE["made_up_for"].format(id=r.service_id), []
    elif blamed is not None:
        not_passing.remove(blamed)
        if not mentions_check(instance.cause, blamed[0].id, with_output=False):
            text += f"; the check is {blamed[0].id}"
        advice = _advice_on_check(r, *blamed, known, settings)
    elif cause_kinds.is_unlisted(instance):
        advice = ADVICE["unlisted"].format(name=shlex.quote(r.name))
    elif r.service_id in known.in_maintenance:
        advice = ADVICE["maintenance"].format(id=r.service_id)
    elif status in (Status.DRAINING, Status.STARTING):
        advice = ADVICE[status.value].format(id=r.service_id)
    else:
        advice = _advice_on_cause(instance, known, settings)
    if r.datacenter:
        text += f"; it comes from the datacenter {r.datacenter}"
    elif r.copy is not None:
        text += f"; it comes from {r.copy.origin}, by the sync {r.copy.sync}"
    yield Finding(status.value, text, advice)
    for check, result in not_passing:
        state = result.state.value
        text = f"{address}: {_check_text(check, result)}"
        advice = _advice_on_check(r, check, result, known, settings)
        yield Finding(f"check_{state}", text, advice)


def _check_text(check: NamedCheck, result: CheckResult) -> str:
    if result.state is not CheckState.FAILING:
        return cause_texts.of_check(result.state.value, result)
    is_new = check.is_reported and awaits_report(result)
    beginning = cause_texts.WAITING if is_new else cause_texts.CHECK_FAILED
    return cause_text(cause_texts.of_check(beginning, result))


def _checks_not_passing(instance: Instance) -> list[tuple[NamedCheck, CheckResult]]:
    pairs = zip(instance.registration.checks, instance.results, strict=True)
    return [
        (check, result)
        for check, result in pairs
        if result.state is not CheckState.PASSING
        and (check.is_reported or not awaits_probe(result))
    ]


def _is_cause(instance: Instance, check: NamedCheck, result: CheckResult) -> bool:
    """True if this check is the reason for the instance's status."""
    if check.is_reported or result.state is CheckState.WARNING:
        return cause_kinds.quotes_result(instance.cause, result)
    # The health monitor wrote this cause. The cause names the check only if the
    # instance has several probed checks.
    plans = plans_of(instance.registration, CheckSettings())
    if kind_of(instance.cause) is not CauseKind.CHECK_FAILED:
        return False
    return len(plans) == 1 or mentions_check(instance.cause, check.id, with_output=True)


def _advice_on_check(
    r: Registration,
    check: NamedCheck,
    result: CheckResult,
    known: Explanation,
    settings: CheckSettings,
) -> str:
    if result.state is CheckState.WARNING:
        return ADVICE["check_warning"]
    if check.is_reported and awaits_report(result):
        return ADVICE["first_report_missing"]
    if check.is_reported and not check.ttl_seconds:
        return ADVICE["last_word"]
    if check.is_reported:
        code = "report_missing" if is_overdue(check, result) else "reported_failing"
        return ADVICE[code].format(ttl_s=check.ttl_seconds)
    failure = failure_in(result.output)
    code = _ADVICE_FOR_NAMED_CHECK.get(failure, "check_failed")
    target = next((p.target for p in plans_of(r, settings) if p.check is check), None)
    advice = _filled(code, r, target, settings)
    return _about_body(advice, failure, (r.service_id, check.id), known)


def _about_body(
    advice: str, failure: ProbeFailure, check: tuple[ServiceId, str], known: Explanation
) -> str:
    """Extend the advice with a note on when a check's response body is stored.

    The note is added if the check failed with a bad HTTP status, and its response body
    was not stored. Otherwise the advice is returned unchanged.
    """
    if check in known.with_body or failure is not ProbeFailure.STATUS:
        return advice
    return f"{advice} {ADVICE['no_body']}"


def _of_breaker(instance: Instance, known: Explanation) -> Iterator[Finding]:
    breaker, r = instance.breaker, instance.registration
    if breaker is not None and breaker.state in BREAKERS:
        since = f"since {time_of(breaker.since_ms)}: {breaker.cause}"
        code = f"breaker_{breaker.state.value}"
        text = f"{_where(r, known)} {BREAKERS[breaker.state]} {since}"
        yield finding(code, text)


def _advice_on_cause(
    instance: Instance, known: Explanation, settings: CheckSettings
) -> str:
    r = instance.registration
    kind, failure = kind_of(instance.cause), ProbeFailure.OTHER
    code = _ADVICE_BY_KIND.get(kind)
    if kind is CauseKind.CHECK_FAILED:
        failure = failure_in(cause_kinds.output_in(instance.cause))
        code = _ADVICE_BY_FAILURE.get(failure, "check_failed")
    elif cause_kinds.expired_with_check(instance.cause):
        code = "checked_lease_expired"
    if code is None:
        return ""
    plan = plan_of(r, settings)
    if plan is not None and plan.is_lenient and code.startswith("check"):
        return _advice_on_lenient(r, plan.target)
    advice = _filled(code, r, plan.target if plan else None, settings)
    if plan is None:
        return advice
    return _about_body(advice, failure, (r.service_id, plan.check_id), known)


def _advice_on_lenient(r: Registration, own: ProbeTarget) -> str:
    probes = (
        f"{one.kind} {redact_url(one.path) or 'connect'}"
        f" at {host_port(one.host, one.port)}"
        for one in (own.alternative, own)
        if one is not None
    )
    return ADVICE["lenient_check"].format(id=r.service_id, probes=", or ".join(probes))


def _filled(
    code: str, r: Registration, target: ProbeTarget | None, settings: CheckSettings
) -> str:
    """Return the text ``ADVICE[code]``, filled in with the details of one probe."""
    host, port = (target.host, target.port) if target else (r.host, r.port)
    address = host_port(host, port)
    return ADVICE[code].format(
        id=r.service_id,
        host=host,
        address=address,
        beyond_loopback="" if is_loopback(host) else ", not only on 127.0.0.1",
        beat_s=r.ttl_seconds / 3,
        timeout_s=target.timeout_s if target else settings.timeout_s,
        path=_path(target, address) if target and target.path else address,
        expected=_expected(target),
    )


def _path(target: ProbeTarget, address: str) -> str:
    if target.check is None or target.kind != "http":
        return redact_url(target.path)
    # Leave out the URL's user and query, which may hold secrets.
    return address + urlsplit(target.path).path


def _expected(target: ProbeTarget | None) -> str:
    if target is not None and target.kind == "grpc":
        return "SERVING (grpc.health.v1)"
    return str((target and target.expected_status) or "with success (2xx)")


def may_be_blocked(instance: Instance) -> bool:
    """True if the instance's check fails as if a network policy blocked the probes."""
    cause = instance.cause
    return (
        kind_of(cause) is CauseKind.CHECK_FAILED
        and failure_in(cause_kinds.output_in(cause)) in _BLOCKED
        and instance.registration.is_probed
        and not is_loopback(instance.registration.host)
    )


def is_reached(instance: Instance) -> bool:
    """True if an instance's status shows that the probes reach the instance."""
    r = instance.registration
    is_answered = instance.status is Status.HEALTHY or (
        kind_of(instance.cause) is CauseKind.CHECK_FAILED
        and failure_in(cause_kinds.output_in(instance.cause)) is ProbeFailure.STATUS
    )
    return is_answered and r.is_probed and not r.has_lenient_check


def is_well(instance: Instance) -> bool:
    """True if there is nothing to report about an instance."""
    breaker = instance.breaker
    is_closed = breaker is None or breaker.state not in BREAKERS
    return is_closed and not _is_unwell(instance)


def _is_unwell(instance: Instance) -> bool:
    # Even a healthy instance gets a finding if some replicas cannot reach it, or if a
    # check warns.
    return instance.status is not Status.HEALTHY or kind_of(instance.cause) in (
        CauseKind.PARTLY_REACHABLE,
        CauseKind.CHECK_WARNING,
    )
