"""What a call means if its caller gives up in the body."""

import time
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from registry.client.calling.calls import Calls
from tests.unit.registry.client.instances import instances, view_of

SIZED = {"Content-Length": "9"}


@pytest.fixture
def read(monkeypatch):
    clock = SimpleNamespace(now_s=100.0)
    monkeypatch.setattr(time, "monotonic", lambda: clock.now_s)
    calls, view = Calls(Mock(), Mock(), Mock()), view_of(instances(1))

    def read(headers, *gaps_s, url="/", ends=False):
        with calls.made(view) as call:
            call.answered(200)
            calls.bodies.began(call, url, headers)
            for gap_s in gaps_s:
                call.read_ended()
                call.read_began()
                clock.now_s += gap_s
            if ends:
                call.body_ended()
        return call.meaning

    return read


@pytest.mark.parametrize(
    ("gaps_s", "meaning"),
    [
        ((), "ok"),
        ((0.01,), "ignored"),
        ((0.1,), "given_up"),
        ((0.2, 0.3), "ok"),
        ((0.2, 0.5), "given_up"),
        ((5, 1.5), "given_up"),
    ],
)
def test_body_has_stalled_only_after_an_unusual_gap(read, gaps_s, meaning):
    assert read(SIZED, *gaps_s) == meaning


def test_unsized_body_must_end_while_the_same_request_ends_promptly(read):
    assert read({}, 3) == "ok"
    read({}, 0.1, ends=True)
    assert [read({}, 3), read({}, 3)] == ["given_up"] * 2
    assert read({}, 3, url="/?watch") == "ok"
    read({}, 10, ends=True)
    assert read({}, 3) == "ok"
