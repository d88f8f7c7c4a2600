"""The requests of `registry canary` about one service."""

from contextlib import suppress
from http import HTTPStatus

from registry.client.asking.addresses import path_of
from registry.commands.asking.answer import JsonAnswer
from registry.commands.asking.replicas import ask, ask_upgraded
from registry.commands.failures import CommandFailed, Unavailable
from registry.wire.traffic import ServiceTraffic

# A field that every valid response has. Without it, the server is not a registry.
FIELD = "policy_etag"
# How many times to try a write while other clients keep changing the policy.
MAX_TRIES = 5


class CanaryClient:
    """Reads and changes one service's release. Its methods raise CommandFailed.

    Requests go first to the replica that responded last. Each change is conditional on
    the ETag of the policy that was read last, so ``read`` must be called first.
    """

    def __init__(self, urls: list[str], name: str, *, unlists: bool = False) -> None:
        self.name = name
        # If True, a rollback also unlists the version, where the registry supports
        # that.
        self.unlists = unlists
        # The JSON of the last response, unchanged.
        self.document: dict[str, object] = {}
        self._urls = list(urls)
        self._last: ServiceTraffic | None = None

    def read(self, *, instances: int = 0, consistent: bool = True) -> ServiceTraffic:
        """Return the traffic metrics of each version.

        ``instances`` is the maximum number of instances whose own metrics are included.
        """
        path = path_of(
            *("services", self.name, "traffic"),
            instances=instances,
            consistent="true" if consistent else None,
        )
        answer = _read(self._urls, path)
        # If the call count is lower than in the last response, the replica has just
        # restarted. In that case ask another replica, too, and use whichever response
        # counts more calls.
        if self._last is not None and _calls(answer) < self._last.calls:
            with suppress(CommandFailed):
                other = _read([*self._urls[1:], self._urls[0]], path)
                answer = max(other, answer, key=_calls)
        return self._keep(answer)

    def share(self, version: str, pct: float) -> ServiceTraffic:
        """Give a version a share of the calls."""
        return self._write("PUT", {"version": version, "pct": pct})

    def promote(self, version: str | None) -> ServiceTraffic:
        """Give all calls to a version. None means the current canary."""
        return self._write("POST", {"version": version} if version else {}, "promote")

    def roll_back(self, version: str | None) -> ServiceTraffic:
        """Stop all calls to a version. None means the current canary."""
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
    """True if a write failed because the policy had changed since it was read.

    The leader, a person, or an earlier try of the same write may have changed it.
    """
    return error.status == HTTPStatus.PRECONDITION_FAILED


def is_temporary(error: CommandFailed) -> bool:
    """True if a retry may work. The failed write may still have taken effect."""
    return (
        isinstance(error, Unavailable)
        or is_outdated(error)
        or error.status == HTTPStatus.TOO_MANY_REQUESTS
        or error.status >= HTTPStatus.INTERNAL_SERVER_ERROR
    )
