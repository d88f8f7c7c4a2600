"""Judges each use of a token by what its administrator was told.

FALSE REFUSAL  A token is refused as unknown after its creation was acknowledged.
NO SUCH KEY    A token that has, or had, rights for keys is told that a key is absent.
STILL WORKS    A replica takes a token, or a right, whose end it has confirmed. That
               holds across restarts, so it also finds a false confirmation.
NEEDS A LEADER A process that has let a token write tells it to try again later.

A request without an answer may take effect at any later time.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from enum import StrEnum
from math import inf
from typing import Literal, NamedTuple

# A replica notices an expiry within this time, unless it is paused.
NOTICED_S = 0.5

Op = Literal["read", "write", "key"]
OPS: tuple[Op, ...] = ("read", "write", "key")


class Result(StrEnum):
    """What a replica has made of a token."""

    ADMITTED = "admitted"
    UNKNOWN = "unknown"
    FORBIDDEN = "forbidden"
    NO_KEY = "no key"
    TRY_AGAIN = "try again"


class Answer(NamedTuple):
    """A result, and the number of the replica's process that gave it."""

    result: Result
    process: int


class Since(dict[str, float]):
    """The time since which something holds, by replica."""

    def __missing__(self, replica: str) -> float:
        return inf

    def note(self, replicas: Iterable[str], at_s: float) -> None:
        """Keep the earliest time."""
        self.update({one: min(self[one], at_s) for one in replicas})


@dataclass(eq=False)
class Token:
    """A secret or a certificate, and what is certain about it."""

    name: str
    secret: str = ""
    certificate: str = ""
    # Between these times, no replica may refuse it as unknown.
    valid_from_s: float = inf
    valid_until_s: float = inf
    # A replica that lacks the renewal takes it for expired, and needs a leader.
    is_renewed: bool = False
    expired: Since = field(default_factory=Since)
    ended: Since = field(default_factory=Since)
    got_keys: Since = field(default_factory=Since)
    lost_keys: Since = field(default_factory=Since)
    # When it first wrote, by replica and process.
    wrote_s: dict[tuple[str, int], float] = field(default_factory=dict)

    def may_end(self, at_s: float) -> None:
        """Call this before a request that ends the token is sent."""
        self.valid_until_s = min(self.valid_until_s, at_s)


@dataclass(frozen=True)
class TokenJudge:
    """Hears of each answer when it arrives."""

    now_s: Callable[[], float]
    violated: Callable[[str], None]
    counts: Counter[str]

    def used(
        self, token: Token, replica: str, op: Op, sent_s: float, answer: Answer
    ) -> None:
        """Judge the answer to a request that was sent at ``sent_s``."""
        now_s, result, process = self.now_s(), answer.result, (replica, answer.process)
        is_valid = token.valid_from_s <= sent_s and now_s < token.valid_until_s
        has_ended = token.ended[replica] <= sent_s
        has_lost = op == "key" and token.lost_keys[replica] <= sent_s
        has_written = token.wrote_s.get(process, inf) <= sent_s
        is_known = is_valid and has_written and not token.is_renewed
        is_refused = result is Result.UNKNOWN or (
            result is Result.FORBIDDEN and op != "key"
        )
        had_keys = token.got_keys[replica] <= sent_s
        broken = {
            "FALSE REFUSAL": is_refused and is_valid,
            "NO SUCH KEY": result is Result.NO_KEY and had_keys,
            "STILL WORKS": result is Result.ADMITTED and (has_ended or has_lost),
            "NEEDS A LEADER": result is Result.TRY_AGAIN and is_known,
        }
        for promise in filter(broken.get, broken):
            self.violated(
                f"{promise}: {replica} answers '{result}' to {token.name}"
                f" ({op}, {sent_s:.3f} to {now_s:.3f})"
            )
        state = "valid" if is_valid else "ended" if has_ended else "uncertain"
        self.counts[f"tokens:{state}:{result}"] += 1
        if op == "write" and result is Result.ADMITTED:
            token.wrote_s.setdefault(process, now_s)
        # After a pause, a replica may answer waiting requests before its timers run.
        if token.expired[replica] + NOTICED_S <= sent_s:
            token.ended.note([replica], now_s + NOTICED_S)
