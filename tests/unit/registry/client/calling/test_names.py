"""The names in URLs lead to services, without reading the names of all services."""

import itertools
from random import Random

import pytest

from registry.client.calling import names as module
from registry.client.calling.names import ReadNames, alike, quoted, url_name

SIGNS = "aAbBzZ09-._:~"


def reading(names: list[str], asked: list[str]) -> ReadNames:
    """Return what reads these names from a registry."""
    ordered = sorted(names)

    async def read(after: str, limit: int) -> tuple[list[str], bool]:
        asked.append(after)
        later = [name for name in ordered if name > after]
        return later[:limit], len(later) > limit

    return read


async def test_a_service_among_many_is_found_with_few_requests() -> None:
    words = ("order", "Order", "billing", "Pay", "ORDER")
    many = [f"{word}-{number:05}" for word in words for number in range(4_000)]
    asked: list[str] = []

    found = await alike("orderservice", reading([*many, "OrderService"], asked))

    assert found == ["OrderService"]
    assert len(asked) <= 4


async def test_the_number_of_requests_is_bounded() -> None:
    spellings = itertools.product(*[(one, one.upper()) for one in "abcdefghijkl"])
    many = ["".join(letters) for letters in spellings]
    asked: list[str] = []
    await alike("abcdefghijkl", reading(many, asked))

    assert len(asked) <= module.MAX_PAGES


async def test_all_spellings_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "PAGE", 3)
    monkeypatch.setattr(module, "MAX_PAGES", 10_000)
    random = Random(4)
    for _ in range(300):
        size = random.randint(1, 60)
        many = {
            "".join(random.choices(SIGNS, k=random.randint(1, 4))) for _ in range(size)
        }
        wanted = random.choice(sorted(many)).lower()
        expected = sorted(name for name in many if name.lower() == wanted)

        assert await alike(wanted, reading(list(many), [])) == expected


@pytest.mark.parametrize("name", ["Shop", "shop", "7:x", "a~B", "2024", "_x.Y-z"])
def test_quoted_names_survive_lower_case(name: str) -> None:
    found = url_name(quoted(name).lower())

    assert found.name == name
    assert found.is_exact == any(sign.isalpha() for sign in name)
