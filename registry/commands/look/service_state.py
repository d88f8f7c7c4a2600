"""Finds out whether a service has an instance that can be called.

`registry doctor` uses this module, and so do the commands that take instances off the
list. These commands look at the service after their change has taken effect. If the
lookup fails, the command has still succeeded, so it only tells the user that the state
is unknown.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from msgspec import UNSET

from registry.client.asking.addresses import path_of
from registry.commands.asking.replicas import ask
from registry.commands.change.targets import Target, look_up_id
from registry.commands.failures import CommandFailed
from registry.commands.look.outages import READ_TIMEOUT_S, caller_names, callers_of
from registry.commands.printing.output import plain, say
from registry.model import CUT_OFF, BreakerState
from registry.support.wording.enumerations import in_words
from registry.support.wording.phrases import sent_to_failover
from registry.wire.explanations import Found, Why
from registry.wire.instances import HostWritten
from registry.wire.outages import ServiceCallers

MAX_NAMED = 5


@dataclass(frozen=True, slots=True)
class ServiceState:
    """The instances of a service at one moment."""

    name: str
    instances: int = 0
    healthy: int = 0
    # How many healthy instances are ejected by their breakers.
    cut_off: int = 0
    # How many of the ejected instances have a breaker that an operator has forced open.
    # These instances never get calls. Other ejected instances can still be picked as a
    # last resort, which is called panic mode.
    forced_open: int = 0
    # If no instance is healthy: the instance whose status changed most recently.
    latest: Found | None = None
    # The datacenter to which the service has failed over. ``healthy`` counts the
    # instances there.
    failed_over_to: str = ""

    @property
    def can_be_called(self) -> bool:
        """True if the service has an instance that can take calls."""
        return self.healthy > self.forced_open


def service_state(urls: list[str], name: str, *, consistent: bool) -> ServiceState:
    """Fetch the state of a service. Raises CommandFailed."""
    path = path_of("why", q=name, consistent="true" if consistent else None)
    answer = ask(urls, "GET", path, has="matched", timeout_s=READ_TIMEOUT_S).read(Why)
    if answer.matched != "service":
        return ServiceState(name)
    # The response lists at most 50 instances, so the breakers that we count below may
    # be incomplete. But the instances with problems come first in that list.
    listed, healthy = answer.instances, answer.counts.healthy
    breakers = [i.breaker for i in listed if i.status == "healthy"]
    latest = max(listed, key=lambda i: i.since or "", default=None)
    there = (state.failed_over_to for state in answer.states or ())
    return ServiceState(
        name,
        answer.counts.instances,
        healthy,
        cut_off=sum(state in CUT_OFF for state in breakers),
        forced_open=breakers.count(BreakerState.FORCED_OPEN),
        latest=None if healthy else latest,
        failed_over_to=next(filter(None, there), ""),
    )


# -- the warning after a command that leaves a service without a healthy instance


@dataclass(frozen=True, slots=True)
class Impact:
    """The state of the affected services after a drain or a deregistration."""

    # The services that cannot be called now. Each is represented by one of its
    # registrations.
    lost: tuple[Target, ...] = ()
    # The total number of services that cannot be called, if ``lost`` lists only some of
    # them.
    count: int = 0
    # If the services' state could not be fetched: a message that says why.
    unknown: str = ""
    # The services that can still be called.
    kept: tuple[str, ...] = ()
    # The known callers, by service.
    callers: Mapping[str, ServiceCallers] = field(default_factory=dict)
    # For each service in ``kept`` that has failed over: the datacenter that now takes
    # its calls.
    failed_over: Mapping[str, str] = field(default_factory=dict)
    # For each service in ``lost`` whose policy now sends its calls to a failover
    # service: the name of that failover service.
    sent_to: Mapping[str, str] = field(default_factory=dict)

    def with_callers(self, urls: list[str]) -> Impact:
        """Add the callers of the first few services; stop when a request fails."""
        callers, sent_to = {}, {}
        for name in [*(target.service for target in self.lost), *self.kept][:MAX_NAMED]:
            found = callers_of(urls, name)
            if not found.state:
                break
            if found.count:
                callers[name] = found
            if found.policy_failover and name not in self.kept:
                sent_to[name] = found.policy_failover
        return replace(self, callers=callers, sent_to=sent_to)

    def fields(self) -> dict[str, object]:
        """Return the fields for the JSON output."""
        lost = None if self.unknown else [target.service for target in self.lost]
        callers = {
            name: [one.name for one in found.callers]
            for name, found in self.callers.items()
        }
        return {"none_healthy": lost, **({"callers": callers} if callers else {})}

    def warn(self, remedy: str) -> None:
        """Print warnings to stderr.

        ``remedy`` says what to do about a service that has no healthy instance left.
        """
        if count := max(self.count, len(self.lost)) - len(self.sent_to):
            failing = [t.service for t in self.lost if t.service not in self.sent_to]
            names = [plain(name) for name in failing[:MAX_NAMED]]
            if count > len(names):
                names.append(f"{count - len(names)} more")
            have, them = ("has", "it") if count == 1 else ("have", "them")
            text = f"{have} no healthy instance now: calls to {them} fail"
            say(f"registry: {in_words(names)} {text}. {remedy}", err=True)
        for name, other in self.sent_to.items():
            text = f"{name} has no healthy instance now: {sent_to_failover(other)}"
            say(f"registry: {plain(text)}", err=True)
        for name, there in self.failed_over.items():
            text = f"{name} lists no instance here now, and is failed over to {there}"
            say(f"registry: {plain(text)}", err=True)
        for name, found in self.callers.items():
            fate = "use its other instances" if name in self.kept else "get no instance"
            if name in self.failed_over:
                fate = "use the instances there"
            elif name in self.sent_to:
                fate = "depend on that failover"
            who = caller_names(found.callers, found.count)
            say(f"registry: callers of {name} now {fate}: {who}", err=True)
        if self.unknown:
            say(f"registry: {self.unknown}", err=True)


def impact_of(urls: list[str], targets: Iterable[Target]) -> Impact:
    """Find out whether the services of these registrations can still be called.

    ``targets`` may include registrations that no longer exist, as after a
    deregistration.
    """
    lost: list[Target] = []
    seen, failed_over = set(), {}
    for target in targets:
        service = plain(target.service or f"the service of {target.service_id}")
        try:
            if not target.service:
                target = look_up_id(urls, target.service_id, READ_TIMEOUT_S)
            if target.service in seen:
                continue
            seen.add(target.service)
            state = service_state(urls, target.service, consistent=True)
            if not state.can_be_called:
                lost.append(target)
            elif state.failed_over_to:
                failed_over[state.name] = state.failed_over_to
        except CommandFailed as error:
            reason = error.message.partition("\n")[0]
            text = f"it is unknown if {service} has a healthy instance now: {reason}"
            return Impact(tuple(lost), unknown=text)
    kept = seen - {target.service for target in lost}
    return Impact(tuple(lost), kept=tuple(sorted(kept)), failed_over=failed_over)


def impact_on_host(host: str, answer: HostWritten) -> Impact:
    """Read the affected services from the response to a host's drain or undrain."""
    names, count = answer.none_healthy, answer.none_healthy_count
    if names is UNSET or count is UNSET:
        text = f"it is unknown if the services on {host} have healthy instances now"
        return Impact(unknown=f"{text}: the replica did not say")
    return Impact(tuple(Target("", name) for name in names), count)
