"""A random definition means the same in JSON and in every way to write it in HCL."""

import json
import re
from random import Random

import pytest

from registry.sync.files.definitions import File, combine
from tests.support.examples import examples

TEXTS = ("a", "checks", "ports", "b-c", "true", "1", "é", 'd"\\', "# e", "${f}")


def random_file(random: Random) -> dict:
    """Return valid definitions, of Consul's kind and of ours."""

    def several(make):
        return [make(number) for number in range(random.choice((0, 1, 1, 2, 3, 5)))]

    def some(**fields):
        spell = random.choice((str.lower, str.title))
        return {spell(k): v for k, v in fields.items() if random.random() < 0.6}

    def texts():
        return several(lambda _: random.choice(TEXTS))

    def check(_):
        return {"http": "http://a/", "interval": "5s"} | some(header={"A": texts()})

    def consuls(number):
        ports = several(lambda n: {"name": f"p{n}", "port": 80 + n, "default": not n})
        port = some(port=80) if ports else {"port": 80}
        return {"name": f"web{number}", "ports": ports, **port} | some(
            tags=texts(),
            meta=dict.fromkeys(texts(), "x"),
            weights=some(passing=3, warning=2),
            tagged_addresses=some(lan={"address": "a", "port": 1}),
            check=check(0),
            checks=several(check),
        )

    def ours(number):
        one = {"kind": "http", "path": "/"} | some(headers={"A": texts()})
        return {"name": f"db{number}", "host": "a", "port": 1} | some(
            tags=texts(),
            metadata=dict.fromkeys(texts(), random.choice((1, -0.5, True))),
            checks=several(lambda n: one | {"id": f"c{n}"}),
        )

    if random.random() < 0.3:
        return {"services": several(ours)}
    beside = several(lambda n: check(n) | {"name": f"c{n}"})[:2]
    return {"service": consuls(9)} | some(services=several(consuls), checks=beside)


def is_blocks(value: object) -> bool:
    return isinstance(value, list) and {*map(type, value)} == {dict}


def reshaped(random: Random, value):
    """Swap some objects and lists of one object, as converters from HCL do."""
    if isinstance(value, list):
        return [reshaped(random, item) for item in value]
    if not isinstance(value, dict):
        return value
    fields = {key: reshaped(random, item) for key, item in value.items()}
    for key, item in fields.items():
        if isinstance(item, dict):
            fields[key] = random.choice((item, [item]))
        elif is_blocks(item) and len(item) == 1:
            fields[key] = random.choice((item, item[0]))
    return fields


def as_hcl(random: Random, fields: dict) -> str:
    def written(value):
        if isinstance(value, dict):
            return f"{{\n{as_hcl(random, value)}\n}}"
        if isinstance(value, list):
            return f"[{', '.join(map(written, value))}]"
        return json.dumps(value)

    lines = []
    for key, value in fields.items():
        name = key if re.fullmatch("(?!true)[a-zA-Z_]+", key) else json.dumps(key)
        ways = [[value], value] if is_blocks(value) else [[value]]
        if isinstance(value, list):
            ways.append([value[:1], value[1:]])
        for part in random.choice(ways):
            sign = random.choice(("=", "")) if isinstance(part, dict) else "="
            lines.append(f"{name} {sign} {written(part)}")
    return "\n".join(lines)


def meaning(name: str, text: str) -> tuple[list, list[str]]:
    found = combine([File.of(name, text.encode())], "s", "machine.invalid")
    assert found.problems == [], text
    copies = [(one.service_id, one.body) for one in found.wanted]
    return copies, [warning.replace(name, "") for warning in found.warnings]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(examples(8)))
def test_random_definitions_mean_the_same_in_both_formats(seed: int) -> None:
    random = Random(seed)
    for _ in range(20):
        file = random_file(random)
        expected = meaning("a.json", json.dumps(file))

        for each in (file, reshaped(random, file)):
            assert meaning("a.hcl", as_hcl(random, each)) == expected
            assert meaning("a.json", json.dumps(each)) == expected
