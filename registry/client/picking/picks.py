"""The options of a pick, and the unreachable instances that picks avoid for a while."""

from collections.abc import Callable, Collection, Iterable
from typing import Any, Protocol

from registry.client.instance import Instance
from registry.selection.balancing import NAMES, POLICIES
from registry.support.names.addresses import canonical_host, host_port

ROUND_ROBIN = "round_robin"
# How long an instance is avoided after a connection to it has failed. The time is
# limited, so that an instance that has restarted meanwhile gets calls again.
AVOIDED_S = 10.0
MAX_AVOIDED = 1_000

Random = Callable[[], float]
# The tags that an instance must have to take a call.
Tags = tuple[str, ...]


class _Default(str):
    """A string that marks an argument as not given by the caller.

    It equals the plain string with the same text. But a comparison with ``is`` shows
    whether the caller passed that text, or left the default.
    """


# Round robin, unless the service's policy names another strategy.
BY_POLICY: str = _Default(ROUND_ROBIN)


class Tried(list[str]):
    """The addresses that a call has tried.

    If a pick's ``exclude`` has this type, the pick is treated as a retry.
    """

    # The tried addresses to which the call could not connect.
    unreached: tuple[str, ...] = ()


class Headers(Protocol):
    """The headers of a request, in whatever class the HTTP library uses."""

    def items(self) -> Iterable[tuple[Any, Any]]:
        """Return the names and values, as strings or bytes."""


class Unreachable:
    """The instances of one service to which a connection has recently failed.

    A dead instance stays listed until its lease ends, or until enough callers have
    reported it. If it were not avoided, it would get its full share of the calls.

    An instance is used again after ``AVOIDED_S``, after a call has reached it, or when
    its entry in the list changes, for example by a new registration.

    An instance that is used again only because ``AVOIDED_S`` has passed is *doubtful*.
    When a call is retried after a failed connection, doubtful instances are picked
    last. Otherwise several dead instances could use up all its tries.
    """

    def __init__(self) -> None:
        # Maps each address to the time until which it is avoided, and to the instance
        # as it was listed when the connection failed. The oldest entry comes first.
        self.avoided: dict[str, tuple[float, Instance]] = {}
        self._present: list[Instance] | None = None
        self.doubtful: dict[str, Instance] = {}

    def add(self, instance: Instance, now_s: float) -> None:
        """Avoid an instance from now on."""
        self._present = None
        # Reinsert the entry at the end, to keep the order by time.
        self.avoided.pop(instance.address, None)
        if len(self.avoided) >= MAX_AVOIDED:
            del self.avoided[next(iter(self.avoided))]
        self.avoided[instance.address] = now_s + AVOIDED_S, instance

    def discard(self, instance: Instance) -> None:
        """Stop avoiding an instance, because a call has reached it."""
        self.doubtful.pop(instance.address, None)
        if self.avoided.pop(instance.address, None) is not None:
            self._present = None

    def forget_gone(self, listed: Collection[str]) -> None:
        """Forget the doubtful instances whose addresses are not in ``listed``.

        A doubtful instance is one that was unreachable, and is now being used again. It
        is normally forgotten when a call reaches it. But an unlisted address gets no
        more calls, so it would stay in ``doubtful`` forever.
        """
        self.doubtful = {a: one for a, one in self.doubtful.items() if a in listed}

    def present(self, now_s: float) -> list[Instance]:
        """Return the instances that are being avoided now.

        As long as these instances stay the same, every call returns the same list
        object.
        """
        self._expire(now_s)
        if self._present is None:
            self._present = [instance for _, instance in self.avoided.values()]
        return self._present

    def _expire(self, now_s: float) -> None:
        while self.avoided:
            oldest = next(iter(self.avoided))
            if now_s < self.avoided[oldest][0]:
                break
            if len(self.doubtful) >= MAX_AVOIDED:
                del self.doubtful[next(iter(self.doubtful))]
            self.doubtful[oldest] = self.avoided.pop(oldest)[1]
            self._present = None


def check_policy(name: str) -> None:
    """Raise ValueError unless a balancing policy has this name."""
    if name not in POLICIES:
        raise ValueError(f"policy must be one of {', '.join(NAMES)}, not {name!r}")


def check_key(policy: str, key: object) -> None:
    """Raise ValueError unless this routing key is a string that is not empty."""
    if not (key and isinstance(key, str)):
        raise ValueError(f"{policy} needs a key, a string that is not empty")


def addresses_of(exclude: Collection[str]) -> set[str]:
    """Return the addresses in the option ``exclude``."""
    return set(map(_canonical, [exclude] if isinstance(exclude, str) else exclude))


def _canonical(address: str) -> str:
    """Normalize ``host:port`` to the form that ``Instance.address`` has."""
    host, _, port = address.rpartition(":")
    if not (host and port.isascii() and port.isdigit() and len(port) < 6):
        return address
    return host_port(canonical_host(host), int(port))


def key_of(instance: Instance) -> str:
    """Return the string by which the registry identifies an instance.

    The client must use the same string, so that both hash a routing key to the same
    instance.
    """
    return f"{instance.host}:{instance.port}"
