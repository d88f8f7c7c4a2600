"""The requests of `registry canary` about one service."""

from contextlib import suppress
from http import HTTPStatus

from registry.client.asking.addresses import path_of
from registry.commands.asking.answer import JsonAnswer
from registry.commands.asking.replicas import ask, ask_upgraded
from registry.commands.failures import CommandFailed, Unavailable
from registry.wire.traffic import ServiceTraffic

# The field by which an answer is recognized.
FIELD = "policy_etag"
# How often a change is sent, if the policy keeps changing under it.
MAX_TRIES = 5


class CanaryClient:
    """Asks the replica that has answered last. Its methods raise CommandFailed.

    Each change names the policy that was seen last, so a read must come first.
    """

    def __init__(self, urls: list[str], name: str, *, unlists: bool = False) -> None:
        self.name = name
        # A rollback also takes the version off the lists, if the registry can do that.
        self.unlists = unlists
        # The last answer, as it came.
        self.document: dict[str, object] = {}
        self._urls = list(urls)
        self._last: ServiceTraffic | None = None

    def read(self, *, instances: int = 0, consistent: bool = True) -> ServiceTraffic:
        """Return the versions, and so many instances."""
        path = path_of(
            *("services", self.name, "traffic"),
            instances=instances,
            consistent="true" if consistent else None,
        )
        answer = _read(self._urls, path)
        # A replica that has just restarted knows fewer calls than the others.
        if self._last is not None and _calls(answer) < self._last.calls:
            with suppress(CommandFailed):
                other = _read([*self._urls[1:], self._urls[0]], path)
                answer = max(other, answer, key=_calls)
        return self._keep(answer)

    def share(self, version: str, pct: float) -> ServiceTraffic:
        """Give a version a share of the calls."""
        return self._write("PUT", {"version": version, "pct": pct})

    def promote(self, version: str | None) -> ServiceTraffic:
        """Give all calls to a version; None stands for the canary."""
        return self._write("POST", {"version": version} if version else {}, "promote")

    def roll_back(self, version: str | None) -> ServiceTraffic:
        """Take all calls from a version; None stands for the canary."""
        body: dict[str, object] = {"version": version} if version else {}
        if self.unlists and self._last and self._last.can_unlist:
            body["unlist"] = True
        return self._write("POST", body, "abort")

    def _write(self, method: str, body: object, *action: str) -> ServiceTraffic:
        assert self._last is not None
        path = path_of("services", self.name, "canary", *action)
        headers = {"If-Match": self._last.policy_etag}
        return self._keep(
            ask(self._urls, method, path, body, has=FIELD, headers=headers)
        )

    def _keep(self, answer: JsonAnswer) -> ServiceTraffic:
        self._last, self.document = answer.read(ServiceTraffic), dict(answer.fields())
        first = self._urls.index(answer.url)
        self._urls = self._urls[first:] + self._urls[:first]
        return self._last


def _read(urls: list[str], path: str) -> JsonAnswer:
    return ask_upgraded(urls, "GET", path, has=FIELD, subject="canaries")


def _calls(answer: JsonAnswer) -> int:
    return answer.read(ServiceTraffic).calls


def is_outdated(error: CommandFailed) -> bool:
    """True if a write found another policy: the leader's, a person's, or its own."""
    return error.status == HTTPStatus.PRECONDITION_FAILED


def is_temporary(error: CommandFailed) -> bool:
    """True if a later try may work. A write may have taken effect all the same."""
    return (
        isinstance(error, Unavailable)
        or is_outdated(error)
        or error.status == HTTPStatus.TOO_MANY_REQUESTS
        or error.status >= HTTPStatus.INTERNAL_SERVER_ERROR
    )
