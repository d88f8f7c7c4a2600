"""The options of `registry route`, and how it shows a pick."""

import pytest

from registry.commands.failures import WrongSetting
from registry.commands.look.route import notes, parse_attributes
from registry.wire.reading import read
from registry.wire.routing import Picked


def test_attributes_become_options_of_the_request() -> None:
    pairs = ("header.x=a=b", "empty=")
    assert parse_attributes(pairs) == {"attr.header.x": "a=b", "attr.empty": ""}


@pytest.mark.parametrize("pairs", [("x",), ("=1",), ("a=1", "a=2")])
def test_incomplete_and_repeated_attributes_are_refused(
    pairs: tuple[str, ...],
) -> None:
    with pytest.raises(WrongSetting):
        parse_attributes(pairs)


def test_failover_panic_and_trial_calls_are_explained() -> None:
    usual = {"service": "web", "panic": False, "instance": {}}
    odd = {"service": "dr", "failover_from": "web\x1b", "panic": True, "trial": True}

    assert notes(read(usual, Picked)) == []
    said = notes(read(usual | odd, Picked))

    assert said[0] == "failover to dr: web\\x1b has no instance left to pick"
    assert [line.partition(":")[0] for line in said[1:]] == ["panic", "a trial call"]
