"""Warns after a command if a service has no healthy instance left.

The registry is asked after the command took effect. If that gives no answer, the
command still succeeded, so the user is told that this is unknown.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from registry.commands.answer import Answer
from registry.commands.failures import CommandFailed
from registry.commands.output import plain, say
from registry.commands.service_state import READ_TIMEOUT_S, service_state
from registry.commands.targets import Target, look_up_id
from registry.texts.enumerations import in_words

MAX_NAMED = 5


@dataclass(frozen=True, slots=True)
class Left:
    """What is left of the services that a command has changed."""

    # One registration of each service that cannot be called now.
    lost: tuple[Target, ...] = ()
    # How many such services there are, if they are not all in ``lost``.
    count: int = 0
    # What is not known, and why.
    unknown: str = ""

    @property
    def names(self) -> list[str] | None:
        """The services that cannot be called, for programs; None if it is unknown."""
        return None if self.unknown else [target.service for target in self.lost]

    def warn(self, remedy: str) -> None:
        """Tell the user on stderr; ``remedy`` says what to do about a lost service."""
        count = max(self.count, len(self.lost))
        if count:
            names = [plain(target.service) for target in self.lost[:MAX_NAMED]]
            if count > len(names):
                names.append(f"{count - len(names)} more")
            have, them = ("has", "it") if count == 1 else ("have", "them")
            text = f"{have} no healthy instance now: calls to {them} fail"
            say(f"registry: {in_words(names)} {text}. {remedy}", err=True)
        if self.unknown:
            say(f"registry: {self.unknown}", err=True)


def left_of(urls: list[str], targets: Iterable[Target]) -> Left:
    """Look at the services of these registrations, which may have ended."""
    lost: list[Target] = []
    seen = set()
    for target in targets:
        service = plain(target.service or f"the service of {target.service_id}")
        try:
            if not target.service:
                target = look_up_id(urls, target.service_id, READ_TIMEOUT_S)
            if target.service in seen:
                continue
            seen.add(target.service)
            if not service_state(urls, target.service, consistent=True).can_be_called:
                lost.append(target)
        except CommandFailed as error:
            reason = error.message.partition("\n")[0]
            text = f"it is unknown if {service} has a healthy instance now: {reason}"
            return Left(tuple(lost), unknown=text)
    return Left(tuple(lost))


def left_on_host(host: str, answer: Answer) -> Left:
    """Read what the answer for a host says of its services."""
    names, count = answer.field("none_healthy"), answer.field("none_healthy_count")
    if not isinstance(names, list) or not isinstance(count, int):
        text = f"it is unknown if the services on {host} have healthy instances now"
        return Left(unknown=f"{text}: the replica did not say")
    return Left(tuple(Target("", str(name)) for name in names), count)
