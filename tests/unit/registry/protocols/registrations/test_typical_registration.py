"""The quick way to read a registration gives the same result as the rules."""

import json
import random

import orjson
import pytest

from registry.protocols.registrations import registration

TEXTS = (
    *("", "a", " a", "a b", "é", "/h", "//h", "web-1", "0.0.0.0", "localhost", "::1"),
    *("http://web-1:80/h", "a\\b", "a\x7f", "a\u0000", "$x", None),
)
NUMBERS = (
    *(0, 1, -1, 0.5, 5, 80, 80.0, 65_536, 1e300, 5e-324, True, None),
    *(2**63 - 1, 2**63, 2**64, -(2**63), -(2**64)),
)
FIELDS = {
    "name": TEXTS,
    "host": TEXTS,
    "port": NUMBERS,
    "service_id": TEXTS,
    "ttl_seconds": NUMBERS,
    "health_endpoint": TEXTS,
    "zone": TEXTS,
    "weight": NUMBERS,
    "version": TEXTS,
    "other": TEXTS,
}


def _body(chance: random.Random) -> bytes:
    fields: dict[str, object] = {"name": "web", "host": "10.0.0.1", "port": 80}
    for name in chance.sample(list(FIELDS), chance.randrange(4)):
        fields[name] = chance.choice(FIELDS[name])
    if chance.random() < 0.3:
        fields["tags"] = chance.choices((*TEXTS, 1), k=3)
    if chance.random() < 0.3:
        values = chance.choices((*TEXTS, *NUMBERS), k=2)
        fields["metadata"] = dict(zip("ab", values, strict=True))
    return json.dumps(fields, ensure_ascii=chance.random() < 0.5).encode()


def test_both_ways_agree() -> None:
    chance, taken = random.Random(1), 0
    for _ in range(5_000):
        body, noted = _body(chance), list[str]()
        found = registration.parse_typical(body)
        if found is not None:
            taken += 1
            read = registration._by_rules(body, noted.append, "10.0.0.7")
            assert (repr(found), noted) == (repr(read), []), body

    assert taken > 500


@pytest.mark.parametrize(
    "fields",
    [
        {},
        {"service_id": "a", "metadata": {"a": "b", "c": 1}, "tags": ["a", "a"]},
        {"health_endpoint": "/health", "ttl_seconds": 30, "weight": 2, "zone": "z"},
    ],
)
def test_usual_bodies_take_the_quick_way(fields: dict[str, object]) -> None:
    body = {"name": "web", "host": "10.0.0.1", "port": 80, **fields}

    assert registration.parse_typical(orjson.dumps(body)) is not None
