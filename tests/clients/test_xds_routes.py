"""While routes change, each call goes where the former or the new policy sends it.

The callers call without a pause: a wrong order of changes hurts only for milliseconds.
Each instance is named after its version.
"""

import threading
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from dataclasses import dataclass

import pytest

from bench.launchers.waiting import wait_until
from tests.clients.xds_callers import (
    FAILED,
    TRANSPORTS,
    Caller,
    Document,
    Envoy,
    envoy_config,
)
from tests.clients.xds_site import XDS_HOSTS, XdsSite

# Over REST only time gives the order, which a busy machine can spoil.
pytestmark = pytest.mark.clients

ALL = "v1 v2 v3"
BETA = {"x-beta": "1"}
# So many calls in a row show that a caller follows a policy.
IN_A_ROW = 60


def only(version: str) -> Document:
    return {"subset": {"version": version}}


def beta(version: str) -> Document:
    return {"match": {"header.x-beta": "1"}, **only(version)}


def split(**shares: int) -> Document:
    """The version `rest` stands for all instances."""
    return {
        "split": [
            {"subset": {} if version == "rest" else {"version": version}, "pct": pct}
            for version, pct in shares.items()
        ]
    }


@dataclass(frozen=True)
class Step:
    routes: Sequence[Document]
    # The versions that get the calls without and with the header.
    ordinary: str
    beta: str = ""

    def versions(self, *, is_beta: bool) -> set[str]:
        return set(((is_beta and self.beta) or self.ordinary).split())


NO_POLICY = Step([], ALL)
CANARY = [
    Step([split(v1=95, v2=5, rest=0)], "v1 v2"),
    Step([split(v1=75, v2=25, rest=0)], "v1 v2"),
    Step([split(v1=100, v2=0, rest=0)], "v1"),
    Step([split(v1=75, v2=25, rest=0)], "v1 v2"),
    Step([split(v2=100, v1=0, rest=0)], "v2"),
    Step([split(v2=50, v3=50, v1=0, rest=0)], "v2 v3"),
    NO_POLICY,
]
MOVES = [
    Step([only("v1")], "v1"),
    Step([beta("v2"), only("v1")], "v1", "v2"),
    Step([only("v1")], "v1"),
    Step([beta("v9"), only("v1")], "v1", FAILED),
    Step([split(v1=100, v2=0)], "v1"),
    Step([split(v2=0, v1=100)], "v1"),
    Step([split(v9=100, v3=0)], "v3"),
    Step([{"subset": {"version": "v2", "metadata": {"a b": 'c"d'}}}], "v2"),
    NO_POLICY,
]


class Traffic:
    """The calls of some callers, with and without the header in turn."""

    def __init__(
        self, site: XdsSite, callers: Sequence[Caller], tolerated: set[str]
    ) -> None:
        self._site = site
        self._tolerated = tolerated
        self._callers = callers
        self._step = NO_POLICY
        self._calls: dict[tuple[str, bool], list[str]] = {}
        self._forget()
        self.is_over = threading.Event()
        self.wrong: Counter[str] = Counter()

    def keep_calling(self, caller: Caller) -> None:
        while not self.is_over.is_set():
            for is_beta in (False, True):
                calls = self._calls[caller.name, is_beta]
                calls.append(caller.call(BETA if is_beta else {}))

    def change(
        self, step: Step, during: AbstractContextManager[object] | None = None
    ) -> None:
        """Set the policy, wait until all callers follow it, and note wrong calls."""
        envoys = [each for each in self._callers if isinstance(each, Envoy)]
        loads = {each: each.count("rds.*config_reload$") for each in envoys}
        with during or nullcontext():
            if step.routes:
                policy = {"routes": step.routes}
                self._site.for_both("PUT", "/services/{}/policy", policy)
            else:
                self._site.for_both("DELETE", "/services/{}/policy")
        wait_until(
            lambda: all(e.count("rds.*config_reload$") > n for e, n in loads.items()),
            "new routes",
        )
        self._wait_for(step)
        for (name, is_beta), calls in self._forget().items():
            right = [each.versions(is_beta=is_beta) for each in (self._step, step)]
            self.wrong.update(
                f"{name}: {version} on the way to {step.routes}"
                for version in list(calls)
                if version not in right[0] | right[1] | self._tolerated
            )
        self._step = step

    def _wait_for(self, step: Step) -> None:
        begun = {key: len(calls) for key, calls in self._calls.items()}
        for (name, is_beta), calls in self._calls.items():
            first, wanted = begun[name, is_beta], step.versions(is_beta=is_beta)
            wait_until(
                lambda calls=calls, first=first, wanted=wanted: (
                    len(calls) >= first + IN_A_ROW and set(calls[-IN_A_ROW:]) == wanted
                ),
                f"calls of {name} to {wanted}",
            )

    def _forget(self) -> dict[tuple[str, bool], list[str]]:
        calls = self._calls
        self._calls = {(c.name, b): [] for c in self._callers for b in (False, True)}
        return calls


@contextmanager
def no_wrong_call(
    site: XdsSite, callers: Sequence[Caller], tolerated: str = ""
) -> Iterator[Traffic]:
    site.until(lambda each: set(each.calls(9)) == set(ALL.split()), "start", callers)
    traffic = Traffic(site, callers, set(tolerated.split()))
    with ThreadPoolExecutor(len(callers)) as pool:
        results = pool.map(traffic.keep_calling, callers)
        try:
            yield traffic
        finally:
            traffic.is_over.set()
        list(results)
    assert not traffic.wrong, "\n".join(f"{n} x {w}" for w, n in traffic.wrong.items())
    site.expect_no_rejection()


@pytest.fixture
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[XdsSite]:
    with XdsSite(tmp_path_factory.mktemp("xds")) as site:
        site.start()
        for version in ALL.split():
            site.add(version, version=version, metadata={"a b": 'c"d'})
        yield site


@pytest.mark.parametrize("steps", [CANARY, MOVES], ids=["canary", "moves"])
def test_no_call_goes_wrong(site: XdsSite, steps: Sequence[Step]) -> None:
    with no_wrong_call(site, site.start_callers()) as traffic:
        for step in steps:
            traffic.change(step)


def test_no_call_fails_at_an_envoy_with_names_by_position(site: XdsSite) -> None:
    for transport in TRANSPORTS:
        config = envoy_config(transport, site.registry)
        del config["node"]["metadata"]
        site.envoy(transport, config)
    with no_wrong_call(site, site.callers) as traffic:
        for step in CANARY:
            traffic.change(step)
    with no_wrong_call(site, site.callers, tolerated=ALL) as traffic:
        for step in MOVES:
            traffic.change(step)


def test_no_call_goes_wrong_at_callers_that_change_their_replica(site: XdsSite) -> None:
    with ExitStack() as stack:
        distant = [
            *(stack.enter_context(site.distant_envoy(t)) for t in ("ads", "delta")),
            *(stack.enter_context(site.distant_program(p)) for p in ("go", "python")),
        ]

        @contextmanager
        def away(host: str) -> Iterator[None]:
            with ExitStack() as links:
                for _, link in distant:
                    links.enter_context(
                        link.interrupted((host, site.registry.xds_port))
                    )
                yield
                site.cluster.wait_caught_up()

        hosts = list(XDS_HOSTS.values())
        with no_wrong_call(site, [caller for caller, _ in distant]) as traffic:
            for number, step in enumerate([*CANARY, *MOVES], start=1):
                traffic.change(step, away(hosts[number % len(hosts)]))


def test_share_of_zero_takes_the_calls_of_a_version_that_is_gone(site: XdsSite) -> None:
    site.start_callers()
    site.for_both(
        "PUT", "/services/{}/policy", {"routes": [split(v2=100, v1=0, rest=0)]}
    )
    site.expect("v2")
    for gone, successor in (("v2", "v1"), ("v1", "v3")):
        site.remove(gone)
        site.until(
            lambda each, gone=gone, successor=successor: (
                _reached(each, {gone, successor}) == {successor}
            ),
            f"call {successor}",
            site.callers,
        )
    site.expect_no_rejection()


def _reached(caller: Caller, allowed: set[str]) -> set[str]:
    reached = set(caller.calls(5))
    assert reached <= allowed, (caller.name, caller.last_failure)
    return reached
