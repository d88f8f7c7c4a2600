"""Suggestions for wrong names take long, so one request gets only a few of them."""

import difflib
from collections.abc import Callable
from functools import partial

import orjson
import pytest
from aiohttp.test_utils import make_mocked_request

from registry.http.reading import parse
from registry.http.warnings import MAX_WARNINGS
from registry.protocols.native.hints import advice
from registry.protocols.native.messages import heartbeat, report_rules, route_options
from registry.protocols.registrations import registration
from registry.support.parsing.spelling import MAX_SEARCHED

WRONG = {f"nearly_{number}": 1 for number in range(3_000)}
SHOP = {"name": "shop", "host": "10.0.0.7", "port": 9000}
CALL = {"service": "shop", "instance": "shop-1", "outcome": "success"}
PICK = {"service": "shop"}
FEW = dict(list(WRONG.items())[: MAX_SEARCHED + 1])


def _reports(body: bytes) -> None:
    noted: list[str] = []
    found = report_rules.documents(body, "application/json")
    assert len(list(report_rules.parsed(found, noted.append))) == len(found)


def _picks(body: bytes) -> None:
    noted: list[str] = []
    route_options.many(body, noted.append)


def _warned(parse: Callable[..., object]) -> Callable[[bytes], object]:
    noted: list[str] = []
    return partial(parse, warn=noted.append)


@pytest.fixture
def searches(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    made: list[str] = []

    def search(word: str, *_: object, **__: object) -> list[str]:
        made.append(word)
        return []

    monkeypatch.setattr(difflib, "get_close_matches", search)
    return made


@pytest.mark.parametrize(
    ("read", "body", "most"),
    [
        (_warned(registration.parse), SHOP | WRONG, MAX_SEARCHED),
        (_warned(registration.parse), SHOP | {"check": WRONG}, MAX_SEARCHED),
        (_warned(heartbeat.status_report), WRONG, MAX_SEARCHED),
        (parse.claimed, SHOP | WRONG, 0),
        (_reports, [CALL | FEW] * 100, MAX_WARNINGS * MAX_SEARCHED),
        (_picks, {"picks": [PICK | FEW] * 100}, MAX_WARNINGS * MAX_SEARCHED),
    ],
)
def test_a_body_with_thousands_of_wrong_names_causes_few_searches(
    read: Callable[[bytes], object], body: object, most: int, searches: list[str]
) -> None:
    read(orjson.dumps(body))

    assert len(searches) <= most


def test_a_query_with_thousands_of_wrong_names_causes_few_searches(
    searches: list[str],
) -> None:
    request = make_mocked_request("GET", f"/services?{'=&'.join(WRONG)}")
    advice.warn_of_options(request, "GET /services")

    assert 0 < len(searches) <= 2 * MAX_SEARCHED
