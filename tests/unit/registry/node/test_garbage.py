"""When the growing catalog is taken out of garbage collections."""

import subprocess
import sys

import pytest

from registry.node.garbage import LEAST_GROWTH, MAX_GROWTH, Freezer


class Growing:
    """A catalog with a size, and a record of the freezes."""

    def __init__(self) -> None:
        self.size = 0
        self.frozen: list[int] = []
        self.freezer = Freezer(lambda: self.size, lambda: self.frozen.append(self.size))

    def becomes(self, *sizes: int) -> list[int]:
        """Return the sizes at which it was frozen."""
        for self.size in sizes:
            self.freezer.look()
        return self.frozen


def test_catalog_is_frozen_after_growing_by_a_tenth() -> None:
    growing = Growing()

    assert growing.becomes(20_000, 21_000, 22_000, 23_000, 24_200) == [
        20_000,
        22_000,
        24_200,
    ]


def test_large_catalog_is_frozen_earlier() -> None:
    assert Growing().becomes(10**6, 10**6 + 3_999, 10**6 + 4_000) == [
        10**6,
        10**6 + MAX_GROWTH,
    ]


def test_small_catalog_is_not_frozen() -> None:
    assert Growing().becomes(0, 10, LEAST_GROWTH - 1) == []


def test_waves_are_frozen_only_once() -> None:
    assert Growing().becomes(*[1_100, 0] * 20, 2_100) == [1_100, 2_100]


@pytest.mark.slow
def test_functions_lose_their_annotations_but_structs_keep_theirs() -> None:
    program = """
import msgspec
from registry.node import garbage
class Point(msgspec.Struct):
    x: int
def double(x: int) -> int: ...
garbage.tune()
print(double.__annotations__, msgspec.json.decode('{"x": 1}', type=Point))
print(Point.__annotations__)
"""
    shown = subprocess.check_output([sys.executable, "-c", program], text=True)

    assert shown.splitlines() == ["{} Point(x=1)", "{'x': <class 'int'>}"]
