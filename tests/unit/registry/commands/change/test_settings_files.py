"""The files of `registry apply`."""

import random
import time

import pytest

from registry.commands.change.settings.files import (
    FileSettings,
    Reader,
    document_of,
    read_path,
    yaml_of,
)
from registry.commands.failures import WrongSetting
from registry.state.catalog.policies.policy import Policy, Route, Share, Subset

TYPED = {
    "yaml": (
        "keys:\n  a/b: %s # why\n",
        "no 1.10 010 True null ~ 22:22 0x1F 1e3 2027-01-01",
    ),
    "json": ('{"keys": {"a/b": %s, /* 1 */ }}', "1.10 1e3 true -0"),
    "toml": (
        '[keys]\n"a/b" = %s # a = 1\n',
        "1.10 0x1F 1_000 +1 true 2027-01-01T10:00:00Z",
    ),
    "hcl": ('keys {\n  "a/b" = %s\n}', "1.10 010 0x1F true"),
}
SAME = {
    "yaml": "services:\n  split: {expect: 0}\n  shop:\n    policy:\n      routes:\n"
    "        - split: [{subset: {version: 1.10}, pct: 100}]\n"
    "keys:\n  a/b: |\n    ä = 1\n",
    "json": '{"services": {"split": {"expect": 0}, "shop": {"policy": {"routes": [\n'
    '{"split": [{"subset": {"version": "1.10"}, "pct": 100}]}]}}},\n'
    '"keys": {"a/b": "ä = 1\\n"}}\n',
    "toml": "services.split.expect = 0\n[[services.shop.policy.routes]]\n"
    'split = [{subset = {version = "1.10"}, pct = 100}]\n'
    '[keys]\n"a/b" = """\nä = 1\n"""\n',
    "hcl": 'services "split" { expect = 0 }\nservices "shop" { policy { routes {\n'
    'split { subset { version = "1.10" } pct = 100 } } } }\n'
    'keys {\n"a/b" = <<END\nä = 1\nEND\n}\n',
}
SAVED = (
    str.encode,
    lambda text: text.rstrip().encode("utf-8-sig"),
    lambda text: text.replace("\n", "\r\n").encode("utf-16"),
)


def read(ending, content):
    reader = Reader()
    reader.add(f"a.{ending}", content)
    return reader.mistakes or reader.settings


@pytest.mark.parametrize("ending", TYPED)
def test_values_arrive_as_they_were_typed(ending):
    text, values = TYPED[ending]
    for value in values.split():
        assert read(ending, (text % value).encode()) == FileSettings(
            keys={"a/b": value.encode()}
        )


@pytest.mark.parametrize("ending", SAME)
def test_every_format_gives_the_same_however_it_was_saved(ending):
    policy = Policy(routes=(Route(split=(Share(Subset("1.10"), 100),)),))
    right = FileSettings({"split": 0}, {"shop": policy}, {"a/b": "ä = 1\n".encode()})

    assert [read(ending, save(SAME[ending])) for save in SAVED] == [right] * len(SAVED)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("secret: {}", "line 1: this name is neither"),
        ('{"keys": {"a": "",\n"a": "secret"}}', "line 2: the key 'a' appears twice"),
        ('{"keys": {\n"a": "secret\\ud83d"}}', "line 2: a text has half a character"),
        ("- shop", "expected `services:`"),
        ("services:\n  shop: 3", "line 2: shop must hold names"),
        ("services:\n  shop:\n  expect: 3", "line 3: expect must hold names"),
        ("services:\n  shop:\n    expected: 3", "line 3: shop: 'expected' is neither"),
        ("services:\n  shop:\n    expect: -1", "line 3: shop: expect must be a whole"),
        ("services:\n  shop@west: {expect: 1}", "line 2: shop@west: the name must"),
        ("services:\n  a:\n    policy:\n      retri: {}", "line 4: a: retri is not"),
        ("keys:\n  colour: #secret", "line 2: a key has no value"),
        ("keys: {/db:secret}", "line 1: a key has no value"),
        ("keys: {db: top,secret}", "line 1: a key has no value"),
        ("keys:\n  db: {password: secret}", "line 2: db must be a text"),
        ("keys:\n  db: {base64: secret!}", "line 2: db must be a text"),
        ("keys:\n  /db: secret", "line 2: the key '/db' is not valid"),
        ("keys: {a: b}\n---\nkeys: {a: secret}", "line 3: the key a is also set in"),
        pytest.param(f"keys: {{a: {'secret' * 90_000}}}", "512 KiB", id="large"),
    ],
)
def test_a_mistake_has_its_line_and_no_value(text, said):
    (mistake,) = read("yaml", text.encode())

    assert said in mistake
    assert "secret" not in mistake


@pytest.mark.parametrize(
    "text",
    [
        '\t{\n\t"keys"\n\t:\t{"a": 1e3, "b": 1.10, "c": true}}\n\t',
        r'{"keys": {"\ud83d\ude00": "\ud83d\ude00\/\"\\", "<<": "", "[": "}"}}',
        '{"keys": {"a": "\x7f\x80\uffff"}}',
        '{"keys": {"a": "b \x85 c \u2028 d"}}',
        pytest.param('{"keys": {"%s": ""}}' % (r"\u00e4" * 200), id="long key"),
        '{"services": {"a": {"expect": 1e3}, "b": {"expect": 3.0}}}',
        '{"services": {"a": {"policy": {"timeout_ms": 1.5E+3}}}}',
    ],
)
def test_json_is_read_wherever_yaml_is(text):
    right = read("json", text.encode())

    assert isinstance(right, FileSettings)
    assert [read("yaml", save(text)) for save in SAVED] == [right] * len(SAVED)


def test_json_in_place_of_yaml_keeps_a_version_as_it_was_typed():
    text = SAME["json"].replace('"1.10"', "1.10")

    assert read("yaml", text.encode()) == read("yaml", SAME["yaml"].encode())


def test_a_repeated_key_is_found_quickly_among_many():
    keys = ",\n".join(f'"config/{n}": 1' for n in (*range(30_000), 29_999))
    began_s = time.thread_time()

    (mistake,) = read("json", b'{"keys": {%b}}' % keys.encode())

    assert "line 30001" in mistake
    assert time.thread_time() - began_s < 4


@pytest.mark.parametrize("block", ["keys", 'services "shop"'])
def test_a_repeated_field_is_a_mistake_in_hcl_too(block):
    (mistake,) = read("hcl", f"{block} {{ expect = 1\nexpect = 2 }}".encode())

    assert "line 2: the key 'expect' appears twice" in mistake


def test_a_folder_counts_only_as_a_whole(tmp_path):
    for name in ("team/a.yml", ".git/a.yaml", "a.yaml.bak"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text("keys: {a: b}")
    (tmp_path / "b.yaml").touch()
    assert read_path(str(tmp_path), prunes=False).keys == {"a": b"b"}
    with pytest.raises(WrongSetting, match=r"b\.yaml is empty"):
        read_path(str(tmp_path), prunes=True)

    (tmp_path / "other-team").symlink_to("gone")
    with pytest.raises(WrongSetting, match="other-team cannot be read"):
        read_path(str(tmp_path), prunes=False)


def test_any_keys_are_read_as_they_were_dumped():
    dice = random.Random(1)
    pieces = [
        *" \n\n\t\r\0:#-'\"|&*!%~=ä😀\x85\xa0\u2028\ufeff",
        "no",
        "<<",
        "---",
        "010",
    ]
    for _ in range(500):
        name, value = ("".join(dice.choices(pieces, k=dice.randrange(5))) for _ in "12")
        wanted = FileSettings(
            keys={name or "a": value.encode(), "b": dice.randbytes(2)}
        )
        assert read("yaml", yaml_of(document_of(wanted)).encode()) == wanted


@pytest.mark.parametrize("ending", SAME)
def test_a_damaged_file_gives_settings_or_mistakes(ending):
    dice, kinds = random.Random(1), set()
    for _ in range(300):
        text = SAME[ending]
        start, other = dice.randrange(len(text)), dice.randrange(len(text))
        text = (
            text[:start]
            + text[other:][: dice.randrange(5)]
            + text[start + dice.randrange(5) :]
        )
        kinds.add(type(read(ending, text.encode())))
    assert kinds == {FileSettings, list}
