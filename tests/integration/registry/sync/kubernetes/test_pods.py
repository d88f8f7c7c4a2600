"""Which pods of a Service are listed, and how."""

import cProfile
from itertools import permutations, product

import msgspec
import pytest

from registry.sync.kubernetes.lives import EXIT_S, LINGER_S, MAX_LOSSES
from registry.sync.kubernetes.objects import Conditions, Slice
from tests.integration.registry.sync.kubernetes.fake import (
    A,
    B,
    C,
    joined_with,
    pod,
    slice_of,
)


def put(joined, *pods, name="a", **fields):
    return joined.set_slice(name, msgspec.convert(slice_of(*pods, **fields), Slice), 0)


def wanted(joined):
    return list(joined.copies().wanted.values())


def health(joined):
    return [(one.body["host"], not one.health_problem) for one in wanted(joined)]


def test_only_a_serving_pod_that_does_not_terminate_is_healthy():
    for ready, serving, ends in product((True, False, None), repeat=3):
        joined = joined_with()
        put(joined, pod(A, ready=ready, serving=serving, terminating=ends))
        is_healthy = serving or (serving is None and ready is not False)
        assert health(joined) == ([] if ends else [(A, is_healthy)])


@pytest.mark.parametrize(
    ("other", "listed"),
    [
        (pod(A), [(A, True)]),
        (pod(A, "old", terminating=True), [(A, True)]),
        (pod(A, "old", serving=False), [(A, True)]),
        (pod(A, terminating=True), []),
    ],
)
def test_one_address_in_two_slices_counts_once(other, listed):
    for first, second in permutations((pod(A), other)):
        joined = joined_with()
        put(joined, first)
        put(joined, second, name="b")
        assert health(joined) == listed


def test_a_slice_may_lack_endpoints_and_ports():
    joined = joined_with()
    put(joined, endpoints=None, ports=None)
    put(joined, pod(A), name="b", ports=None)
    assert wanted(joined) == []
    assert "lacks the port" in joined.copies().warnings[0]


def test_pod_that_moves_to_another_slice_stays_and_one_that_vanished_leaves():
    joined = joined_with()
    put(joined, pod(A), pod(B))
    before = wanted(joined)
    (at_s,) = put(joined)
    assert wanted(joined) == before
    put(joined, pod(A), name="b")
    joined.expire(at_s)
    assert wanted(joined) == before[:1]


def test_renamed_port_loses_no_pod_whichever_watch_is_ahead():
    ports = [{"name": "new", "port": 8080}]
    for first, second in permutations(
        (
            lambda j: put(j, pod(A), ports=ports),
            lambda j: joined_with({}, j, ports=ports),
        )
    ):
        joined = joined_with()
        put(joined, pod(A))
        (before,) = wanted(joined)
        first(joined)
        assert joined.copies().kept == {before.origin}
        second(joined)
        assert wanted(joined) == [before]


@pytest.mark.parametrize("port", ["https", "443", " 8443\n"])
def test_copy_has_the_chosen_port_the_primary_family_and_the_annotations(port):
    notes = {"name": "Shop", "port": port, "tags": "a, b,", "metadata.Team": "x"}
    http, https = {"name": "http", "port": 80}, {"name": "https", "port": 8443}
    joined = joined_with(
        notes | {"weight": "0", "version": "1.0"},
        ports=[http, https | {"port": 443, "targetPort": 8443}],
        ipFamilies=["IPv6", "IPv4"],
    )
    put(joined, pod(A), ports=[http, https])
    put(
        joined, pod("2001:db8::1", A), name="b", ports=[http, https], addressType="IPv6"
    )
    (one,) = wanted(joined)
    metadata = {"namespace": "shop", "pod": "web-0", "port_http": "80"}
    assert one.body == {
        "name": "Shop",
        "host": "2001:db8::1",
        "port": 8443,
        "tags": ["a", "b"],
        "weight": 0,
        "version": "1.0",
        "metadata": metadata | {"scheme": "https", "Team": "x"},
    }


@pytest.mark.parametrize(
    ("notes", "told"),
    [
        ({"nmae": "a"}, "did you mean service-registry/name?"),
        (
            {"sync": None, "service-registry.sync": "true"},
            "mean service-registry/sync?",
        ),
        ({"colour": "a"}, "use one of"),
        ({"sync": "ture"}, "true or false"),
        ({"name": "a b"}, "letters"),
        ({"port": "grpc"}, "its ports: http 80"),
        ({"weight": "-1"}, "whole number"),
        ({"tags": "[a, b]"}, "a,b"),
        ({"from": "db"}, "without a selector"),
    ],
)
def test_mistake_is_told_and_loses_no_ready_pod_and_keeps_no_ended_one(notes, told):
    running = joined_with()
    put(running, pod(A), pod(B), pod(C))
    origin = wanted(running)[0].origin
    restarted = joined_with(notes)
    for joined in (joined_with(notes, running), restarted):
        put(joined, pod(A), pod(B, terminating=True), pod(C, serving=False))
        assert told in joined.reading.problems[0]
        assert joined.listed_name
    assert dict(health(running)) == {A: True, C: False}
    if notes.keys() & {"colour", "weight", "tags"}:
        restarted.recall([one.as_copy() for one in wanted(running)], 0)
        assert wanted(restarted) == wanted(running)
    else:
        assert (wanted(restarted), restarted.copies().kept) == ([], {origin})


def test_label_can_be_removed_in_spite_of_a_mistake():
    assert not joined_with({"sync": None, "nmae": "a"}, joined_with()).listed_name


class Crowd:
    """A Service with slices of ten pods."""

    def __init__(self, size):
        self.joined, self.now_s = joined_with(), 0
        self.hosts = [f"10.0.{n // 250}.{n % 250}" for n in range(size)]
        self.pods = dict.fromkeys(self.hosts)

    def change(self, conditions, step=1):
        """Change all pods, ``step`` with each event; None removes them."""
        self.now_s += EXIT_S
        for at in range(0, len(self.hosts), step):
            self.pods |= dict.fromkeys(self.hosts[at : at + step], conditions)
            hosts = self.hosts[at - at % 10 :][:10]
            pods = [pod(one, **self.pods[one]) for one in hosts if self.pods[one]]
            new = msgspec.convert(slice_of(*pods), Slice)
            for _ in self.joined.set_slice(hosts[0], new, self.now_s):
                self.joined.expire(self.now_s)


READY, UNREADY = {"serving": True}, {"serving": False}
EVICTED = UNREADY | {"terminating": True}


@pytest.mark.parametrize("life", [(READY, UNREADY, EVICTED), (UNREADY, READY, UNREADY)])
def test_an_event_does_not_read_the_other_slices(life):
    def pods_read(size):
        crowd, profile = Crowd(size), cProfile.Profile()
        for conditions in (*life, None):
            profile.runcall(crowd.change, conditions)
        codes = {one.code: one.callcount for one in profile.getstats()}
        return codes[Conditions.is_serving.fget.__code__]

    assert pods_read(120) < 4.4 * pods_read(30)


def test_all_pods_that_fail_at_once_are_lost_and_older_losses_are_bounded():
    crowd = Crowd(MAX_LOSSES + 100)
    for conditions in (READY, UNREADY, EVICTED):
        crowd.change(conditions, step=10)
    origins = {one.origin for one in wanted(crowd.joined)}
    crowd.joined.expire(crowd.now_s + LINGER_S)
    losses = crowd.joined.lives.losses
    assert (wanted(crowd.joined), len(origins)) == ([], len(crowd.hosts))
    assert losses.keys() == origins

    for conditions in (READY, UNREADY, EVICTED):
        put(crowd.joined, pod(A, **conditions))

    assert len(losses) == MAX_LOSSES + 1
    assert A in list(losses)[-1]
