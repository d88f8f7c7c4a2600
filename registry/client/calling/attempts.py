"""Picks an instance for each try of a request, and decides on retries.

The integrations with HTTP libraries and the proxy use this module.
"""

import math
import time
from collections.abc import Mapping
from contextlib import AbstractContextManager, ExitStack
from functools import lru_cache
from typing import Any, Self, TypedDict, cast

from registry.client.asking.queries import Words, tags_of
from registry.client.calling.calls import Call, Calls, Choice
from registry.client.errors import NoInstance
from registry.client.picking.outcomes import NOT_CONNECTED
from registry.client.picking.picks import Tags, Tried, check_policy
from registry.client.watching.view import HAND_OVER_S, View
from registry.selection.results import TOO_MANY_REQUESTS
from registry.selection.retries import MAX_ATTEMPTS, retried

# The header that sets the routing key of one request. Envoy and gRPC hash the same
# header.
KEY_HEADER = "X-Registry-Key"
# The longest connect timeout of a try if there are other instances left to try.
CONNECT_S = 3.0
TIMEOUT, REJECTED = "timeout", "rejected"


class Options(TypedDict, total=False):
    """Options for all requests of a transport or session; see ``call``."""

    policy: str
    key: str
    zone: str
    # Tags that the instance must have, in addition to the tags in the URL.
    tag: Words
    attributes: Mapping[str, object]
    slow_s: float
    # The maximum number of tries per request, overriding the policy. 1 disables
    # retries.
    attempts: int


def checked(options: Options) -> Options:
    """Return the options. Raises TypeError or ValueError if one is wrong."""
    for name in options:
        if name not in Options.__annotations__:
            known = ", ".join(Options.__annotations__)
            raise TypeError(f"there is no option {name!r}; the options are {known}")
    if policy := options.get("policy"):
        check_policy(policy)
    attempts = options.get("attempts", 1)
    if type(attempts) is not int or attempts < 1:
        raise ValueError(f"attempts must be a whole number from 1, not {attempts!r}")
    if "tag" in options:
        options["tag"] = tags_of(options["tag"])
    return options


def lookup_limit_s(connect_s: float | None, answer_s: float | None) -> float:
    """Return how long a request with these timeouts may wait for the registry.

    The result is the longer of the two timeouts, because a lookup takes several round
    trips.
    """
    return max(connect_s or 0, answer_s or 0) or math.inf


class Attempts:
    """The tries of one request. Together they stay within the caller's timeouts.

    Entering the ``with`` block picks the first instance, or raises NoInstance. Leaving
    the block ends the last try.

    If the request needs a tag such as ``leader``, and that tag is just moving from one
    instance to another, entering the block waits for the new instance. That wait blocks
    the thread, so async code uses ``async with``.

    ``failed`` and ``answered`` return True only after they have picked the next
    instance. So the caller never discards a response for a retry that cannot be made.
    """

    # The current try.
    call: Call

    def __init__(
        self,
        calls: Calls,
        view: View,
        options: Options,
        method: str,
        headers: Mapping[str, Any],
        *,
        connect_s: float | None,
        answer_s: float | None,
        path: str = "",
        has_stream: bool = False,
        tags: Tags = (),
        hint: str = "",
        began_s: float = 0.0,
    ) -> None:
        """Prepare the tries of one request.

        - ``options`` must have been validated by ``checked``.
        - ``headers`` are the request's headers, and must be case-insensitive.
        - ``has_stream`` means that the request's body can be read only once.
        - ``tags`` are the tags that the URL requires of the instance.
        - ``hint`` is advice about the URL, for the error if there is no instance.
        - ``began_s`` is when the request began to look up the service.
        """
        self._calls = calls
        self._view = view
        self._hint, self._method, self._path = hint, method, path
        self._retry = view.retry
        retry = view.retry_rules
        self._tried = Tried()
        choice: dict[str, Any] = {**options, "headers": headers, "exclude": self._tried}
        if key := headers.get(KEY_HEADER):
            choice["key"] = key.decode("latin-1") if isinstance(key, bytes) else key
        self._tags = (*tags, *choice.pop("tag", ()))
        if self._tags:
            choice["tag"] = self._tags
        self._most: int = choice.pop(
            "attempts", retry.attempts if retry else MAX_ATTEMPTS
        )
        self._choice = cast("Choice", choice)
        self._retried = retried(retry, method.upper())
        if has_stream:
            self._retried &= {NOT_CONNECTED}
        self._began_s = time.monotonic()
        self._lookup_s = round(self._began_s - began_s, 3) if began_s else 0.0
        self._connect_s = self._after_lookup_s(connect_s)
        self._answer_s = self._after_lookup_s(answer_s)
        self._connecting_s = 0.0
        self._waited_s = 0.0
        # The context manager of the current try. Exiting it records the try's outcome.
        self._made: AbstractContextManager[object] | None = None

    def __enter__(self) -> Self:
        return self._begin(self._hand_over_s() if self._tags else 0.0)

    async def __aenter__(self) -> Self:
        # `registry proxy` may have begun the first try already, by calling
        # ``__enter__``. Continue with that try instead of picking again.
        if self._made is not None:
            return self
        if self._tags:
            await self._view.await_hand_over(self._tags, self._hand_over_s())
        return self._begin(0.0)

    def __exit__(self, *error: Any) -> None:
        made, self._made = self._made, None
        if made is not None:
            made.__exit__(*error)

    async def __aexit__(self, *error: Any) -> None:
        self.__exit__(*error)

    def _hand_over_s(self) -> float:
        """Return how long to wait for an instance that has the requested tags.

        That is half the connect timeout, or HAND_OVER_S if there is no such timeout.
        """
        return HAND_OVER_S if self._connect_s is None else self._connect_s / 2

    def _begin(self, wait_s: float) -> Self:
        try:
            self._pick(wait_s)
        except NoInstance as error:
            if not self._hint or self._view.instances:
                raise
            raise NoInstance(f"{error}; {self._hint}", code=error.code) from None
        if self._retry:
            self._view.retry_budget.deposit(self._retry.budget_pct)
        return self

    def report_now(self) -> None:
        """Report the current try's outcome now, instead of when the try ends.

        This is for a try that may last for days, such as a stream. For load balancing,
        the try still counts as in progress until the ``with`` block ends.
        """
        self.call.view.began(self.call.instance)
        self.__exit__(None, None, None)
        self._made = load = ExitStack()
        load.callback(self.call.view.ended, self.call.instance)

    def expect_body(self, headers: Mapping[str, str]) -> None:
        """Note whether the response's body should end, or is an open stream.

        ``headers`` are the response's headers. ``Bodies`` makes the decision.
        """
        request = self.call.service, self._method, self._path
        self._calls.bodies.began(self.call, request, headers)

    def limited_s(self, limit_s: float | None) -> float | None:
        """Return the shorter of ``limit_s`` and the policy's header timeout."""
        if (timeout_s := self.call.timeout_s) is None:
            return limit_s
        return timeout_s if limit_s is None else min(limit_s, timeout_s)

    def detach(self) -> ExitStack:
        """Keep the current try open after the ``with`` block.

        The try ends when the caller closes the returned ExitStack.
        """
        end, made, self._made = ExitStack(), self._made, None
        if made is not None:
            end.push(made)
        return end

    @property
    def connect_left_s(self) -> float | None:
        """The part of the connect timeout that earlier tries have not used up."""
        return _left(self._connect_s, self._connecting_s)

    @property
    def connect_s(self) -> float | None:
        """The connect timeout for the current try.

        If the request may be retried at other instances, this is only a share of the
        remaining time, so that time is left for those retries.
        """
        left_s, tries = self.connect_left_s, self._tries_left(NOT_CONNECTED)
        if tries <= 1:
            return left_s
        return CONNECT_S if left_s is None else min(CONNECT_S, left_s / tries)

    def should_connect_elsewhere(self) -> bool:
        """True if connecting has taken CONNECT_S, and another instance may be tried."""
        tried = [*self._tried, self.call.instance.address]
        may_retry = NOT_CONNECTED in self._retried and len(tried) < self._most
        is_late = self.call.took_s >= CONNECT_S
        return may_retry and is_late and self._count_left(tried) > 0

    def answer_s(self, limit_s: float | None) -> float | None:
        """Return the remaining part of the read or write timeout ``limit_s``.

        If the request may be retried after a timeout, return only a share of that time,
        so that time is left for the retries at other instances.
        """
        left_s = _left(self._after_lookup_s(limit_s), self._waited_s)
        if (tries := self._tries_left(TIMEOUT)) <= 1:
            return left_s
        shared_s = _left(self._answer_s, self._waited_s)
        if shared_s is None or not self._withdraw():
            return left_s
        # The call to ``_withdraw`` only tested whether the retry budget has a retry
        # left, so put that retry back. A deposit of 100 (percent) is one retry.
        self._view.retry_budget.deposit(100)
        return (left_s or shared_s) / tries

    def _after_lookup_s(self, limit_s: float | None) -> float | None:
        """Shorten a timeout by the time that the lookup of the service has taken.

        ``limit_s`` is the timeout of one step of the request, such as connecting or
        reading. It is shortened by half at most. Otherwise a slow registry would make
        calls to good instances time out.
        """
        return limit_s and max(limit_s - self._lookup_s, limit_s / 2)

    def total_s(
        self, limit_s: float | None, *, has_lookup: bool = True
    ) -> float | None:
        """Return what remains of ``limit_s``, the timeout for all tries together.

        The result is at least 1 ms, unless ``limit_s`` is None or 0.
        """
        took_s = time.monotonic() - self._began_s + has_lookup * self._lookup_s
        return max(limit_s - took_s, 0.001) if limit_s else limit_s

    def failed(self, outcome: str, *, reported_as: str = "") -> bool:
        """Record that the current try got no response, and retry if allowed.

        Returns True if the next try has begun. ``call`` then holds its instance.
        """
        self.call.failure, self.call.outcome = outcome, reported_as or outcome
        return outcome in self._retried and self._try_again()

    def answered(self, status: int) -> bool:
        """Record the status of the current try's response, and retry if allowed.

        Returns True if the next try has begun. In that case the caller must close the
        response, and send the request to the new instance in ``call``.
        """
        self.call.answered(status)
        return self.may_retry(status) and self._try_again()

    def may_retry(self, status: int) -> bool:
        """True if this status is a reason for another try."""
        return not self._retried.isdisjoint(_names_of(status))

    def _try_again(self) -> bool:
        call = self.call
        self._tried.append(call.instance.address)
        is_reached = call.outcome != NOT_CONNECTED
        if is_reached:
            self._waited_s += call.took_s
        else:
            self._connecting_s += call.took_s
            self._tried.unreached += (call.instance.address,)
        if (
            len(self._tried) >= self._most
            or 0 in (self.connect_left_s, _left(self._answer_s, self._waited_s))
            # Give up if there is no instance for the retry. If this try could not
            # connect, the retry needs an instance that was not tried yet. If it did
            # connect, the retry may also go to an instance that was tried before.
            or not self._count_left([] if is_reached else self._tried)
            # A failed connection has put no load on an instance, so its retry needs no
            # budget.
            or (is_reached and not self._withdraw())
        ):
            return False
        try:
            self._pick()
        except NoInstance:  # Another thread has just changed the list of instances.
            return False
        return True

    def _pick(self, wait_s: float = 0.0) -> None:
        """Begin the next try, and end the previous try."""
        made = self._calls.made(self._view, wait_s, **self._choice)
        self.call = made.__enter__()
        self.call.path = self._path
        former, self._made = self._made, made
        if former is not None:
            former.__exit__(None, None, None)

    def _withdraw(self) -> bool:
        retry = self._retry
        return retry is None or self._view.retry_budget.withdraw(retry.budget_pct)

    def _tries_left(self, outcome: str) -> int:
        """Return how many tries can still be made if each ends in ``outcome``.

        The number includes the current try.
        """
        if outcome not in self._retried:
            return 1
        instances = self._count_left(self._tried) + self.call.is_trial
        return min(self._most - len(self._tried), instances)

    def _count_left(self, exclude: list[str]) -> int:
        return self._view.count_left(
            zone=self._choice.get("zone", ""),
            headers=self._choice["headers"],
            attributes=self._choice.get("attributes"),
            exclude=exclude,
            tags=self._tags,
        )


@lru_cache(maxsize=64)
def _names_of(status: int) -> tuple[str, ...]:
    word = REJECTED if status == TOO_MANY_REQUESTS else ""
    return word, str(status), f"{status // 100}xx"


def _left(limit_s: float | None, spent_s: float) -> float | None:
    return None if limit_s is None else max(limit_s - spent_s, 0.0)
