"""Answers of other versions, and of what stands between, cost as little as possible."""

import json
import random
import subprocess
import sys

import msgspec
import pytest

from registry.client.decoding import decode
from registry.client.instance import Instance

PLAIN = {"service_id": "x", "host": "10.0.0.7", "port": 80}
ODD: tuple[object, ...] = (
    None,
    "",
    "7",
    7,
    7.5,
    True,
    [],
    [None],
    {},
    {"a": None},
    "\ud7ff",
)


class Listed(msgspec.Struct):
    """Like the answer of ``GET /services/NAME``."""

    instances: list[Instance]


def instance(**fields: object) -> Instance:
    """Read an instance with these fields."""
    return decode(json.dumps(PLAIN | fields).encode(), Instance)


@pytest.mark.parametrize("name", sorted({*Instance.__struct_fields__} - {*PLAIN}))
def test_null_means_the_default(name: str) -> None:
    assert instance(**{name: None}) == instance()


def test_other_types_are_converted_if_the_meaning_is_clear() -> None:
    found = instance(port="8080", weight=2.0, version=3, tags=["a", None, "b"])

    assert (found.port, found.weight, found.version) == (8080, 2, "3")
    assert found.tags == ("a", "b")


def test_one_odd_value_does_not_cost_the_other_metadata() -> None:
    found = instance(metadata={"tier": "web", "owner": None, "nested": {"a": 1}})

    assert found.metadata == {"tier": "web"}


def test_instance_without_an_address_does_not_cost_the_others() -> None:
    text = json.dumps({"instances": [PLAIN, PLAIN | {"host": None}, {"port": 1}, 7]})

    assert decode(text.encode(), Listed).instances == [instance()]


@pytest.mark.parametrize(
    "text", [b"{}", b"[]", b'{"instances": null}', b'{"instances": [7]}', b"<html>"]
)
def test_another_document_is_no_empty_list(text: bytes) -> None:
    with pytest.raises(msgspec.DecodeError):
        decode(text, Listed)


def test_random_fields_give_an_instance_or_a_decode_error() -> None:
    chance = random.Random(7)
    names = [*Instance.__struct_fields__, "of_a_later_version"]
    for _ in range(2_000):
        fields = {name: chance.choice(ODD) for name in chance.sample(names, 4)}
        try:
            found = instance(**fields)
        except msgspec.DecodeError:
            continue
        # What was read can be read again as it is.
        assert msgspec.json.decode(msgspec.json.encode(found), type=Instance) == found


FIRST_USE = """
import sys, threading
import msgspec
from registry.client.decoding import decode

sys.setswitchinterval(1e-6)
for _ in range(500):
    One = msgspec.defstruct("One", [("port", int), ("zone", str, "")])
    All = msgspec.defstruct("All", [("instances", tuple[One, ...])])
    begin = threading.Barrier(4)

    def read():
        begin.wait()
        assert decode(b'{"instances": [{"port": 80}]}', All).instances[0].port == 80

    threads = [threading.Thread(target=read) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
"""


@pytest.mark.slow
def test_several_threads_may_use_a_type_for_the_first_time() -> None:
    """Without care, msgspec ends the process here."""
    subprocess.run((sys.executable, "-c", FIRST_USE), check=True, timeout=60.0)
