"""The file of tokens: permissions, and mistakes in it."""

from hashlib import sha256
from pathlib import Path

import pytest

from registry.http.access import token_file
from registry.http.access.grants import EVERY, Permission
from tests.support.api.tokens import grant_in

BILLING = """
[[token]]
name = "billing"
sha256 = "%s"
register = ["billing", "billing-*"]
discover = ["*"]
"""


def test_the_file_has_only_the_digest_of_a_token() -> None:
    token, digest = token_file.mint()
    text = BILLING % digest
    found = token_file.read(text)

    grant = grant_in(found, token)
    assert grant is not None
    assert grant.name == "billing"
    assert token not in text
    assert grant_in(found, digest) is None
    assert grant_in(found, "") is None


def test_removing_a_token_keeps_the_rest_of_the_file() -> None:
    shop = BILLING.replace('"billing"\n', '"shop"\n  # of the web\n', 1) % ("1" * 64)
    both = "# ours\n" + BILLING % ("0" * 64) + shop
    left = token_file.without(both, "billing")

    assert left == "# ours\n\n" + shop.lstrip()
    assert len(token_file.read(token_file.without(shop, "shop"))) == 0
    assert token_file.without(shop, "shop").strip()
    with pytest.raises(ValueError, match="no token with the name 'billing'"):
        token_file.without(left, "billing")


def test_tokens_are_unique() -> None:
    assert len({token_file.mint()[0] for _ in range(100)}) == 100


def test_permissions_apply_to_the_listed_services() -> None:
    token, digest = token_file.mint()
    grant = grant_in(token_file.read(BILLING % digest), token)
    assert grant is not None

    assert grant.allows(Permission.REGISTER, "billing")
    assert grant.allows(Permission.REGISTER, "billing-eu")
    assert not grant.allows(Permission.REGISTER, "billings")
    assert not grant.allows(Permission.REGISTER, "shop")
    assert not grant.allows(Permission.REGISTER, EVERY)
    assert grant.allows(Permission.DISCOVER, "shop")
    assert grant.allows(Permission.DISCOVER, EVERY)
    assert not grant.allows(Permission.POLICY, "billing")
    assert not grant.allows(Permission.ADMIN, EVERY)


@pytest.mark.parametrize("name", ["pay:v2", "_internal", "a~b", "x" * 255])
def test_every_service_name_can_be_listed(name: str) -> None:
    for pattern, others in ((name, False), (f"{name}*", True)):
        text = token_file.entry("50%", {Permission.REGISTER: [pattern]}, admin=False)
        token, digest = token_file.mint()
        grant = grant_in(token_file.read(text % digest), token)
        assert grant is not None
        assert grant.name == "50%"
        assert grant.allows(Permission.REGISTER, name)
        assert grant.allows(Permission.REGISTER, f"{name}-2") == others


def test_discover_includes_report_unless_report_is_given() -> None:
    token, digest = token_file.mint()
    text = BILLING % digest
    free = grant_in(token_file.read(text), token)
    bound = grant_in(token_file.read(text + "report = []"), token)
    assert free is not None
    assert bound is not None

    assert free.allows(Permission.REPORT, "shop")
    assert not bound.allows(Permission.REPORT, "shop")


def test_administrators_may_do_everything() -> None:
    text = '[[token]]\nname = "ops"\ncertificate = "spiffe://x/ops"\nadmin = true'
    grant = token_file.read(text).by_certificate["spiffe://x/ops"]

    assert all(grant.allows(right, "shop") for right in Permission)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("[[token]", "line 1"),
        ("[[tokens]]", r"begins with \[\[token\]\]"),
        ("\n[token]", r"line 2: write \[\[token\]\], with two brackets"),
        ('token = ["a"]', r"begins with \[\[token\]\]"),
        ('{"token": []}', "is JSON, and must be TOML"),
        ("[[token]]\nname = “a”", "line 2, column 8: a typographic quote"),
        ('[[token]]\nname = "a"', "either sha256 or certificate"),
        ('[[token]]\nname = "a"\nsha256 = "ABC"', "64 hexadecimal digits"),
        ('[[token]]\nname = "a"\nsha256 = "srt_abcdefgh"', "has the token itself"),
        ('[[token]]\nname = 5\ncertificate = "a"', "wrong name: write name = "),
        ('[[token]]\ncertificate = "a"', "line 1: token 1 .* needs a name"),
        (
            f'[[token]]\nname = "a"\nsha256 = "{sha256().hexdigest()}"',
            "sha256 of an empty text",
        ),
        ('[[token]]\nname = ""\ncertificate = "a"', "needs a name"),
        (
            '\n[[token]]\nname = "a"\ncertificate = "a"\nregister = 5',
            r"line 2: token 1 \('a'\) has a wrong register: write register = \[",
        ),
        ('[[token]]\nname = "a"\ncertificate = "a"\nregister = ["*b"]', "start of one"),
        ('[[token]]\nname = "a"\ncertificate = "a"\nregster = ["b"]', "mean register"),
        ('[[token]]\nname = "a"\ncertificate = "a"\nper_second = 0', "per_second"),
        ('[[token]]\nname = "a"\ncertificate = "a"\nper_second = nan', "per_second"),
        ('[[token]]\nname = "a"\ncertificate = "a"\n' * 2, "as an earlier one"),
    ],
)
def test_a_mistake_is_named(text: str, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        token_file.read(text)


@pytest.mark.parametrize(
    "written",
    [
        'sha256 = "%s"',
        'sha256 = "sha256:%s"',
        'sha256 = "%s  -"',
        'SHA256 = " SHA2-256(stdin)= %s"',
    ],
)
def test_a_digest_may_look_as_other_programs_print_it(written: str) -> None:
    token, digest = token_file.mint()
    for given in (digest, digest.upper()):
        text = f'[[token]]\nname = "a"\n{written % given}\n'
        assert grant_in(token_file.read(text), token) is not None


def test_values_in_quotes_and_other_spellings_of_fields_are_clear() -> None:
    text = (
        '[[token]]\nname = "a"\ncertificate = "a"\nregister = "b, c"\nDiscover = "*"\n'
        'per-second = "5"\nadmin = "false"'
    )
    grant = token_file.read(text).by_certificate["a"]

    assert grant.services[Permission.REGISTER] == ("b", "c")
    assert grant.services[Permission.DISCOVER] == ("*",)
    assert not grant.is_admin
    assert grant.rate_limit is not None
    assert grant.rate_limit.per_second == 5


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-le"])
def test_the_file_may_have_any_encoding_of_unicode(
    tmp_path: Path, encoding: str
) -> None:
    token, digest = token_file.mint()
    file = tmp_path / "tokens.toml"
    file.write_bytes((BILLING % digest).replace("\n", "\r\n").encode(encoding))

    assert grant_in(token_file.read_tokens(file), token) is not None


def test_a_message_never_repeats_the_file(tmp_path: Path) -> None:
    token, digest = token_file.mint()
    file = tmp_path / "tokens.toml"
    good = BILLING % digest
    for wrong in (
        (good + "# für alle").encode("cp1252"),
        (good + good.replace("billing", token)).encode(),
        f'[[token]]\nname = "{digest}"\nsha256 = "{token}"'.encode(),
        f"[[token]]\nname = {token}".encode(),
        f'{token} = "{digest}"'.encode(),
    ):
        file.write_bytes(wrong)
        with pytest.raises(ValueError, match=r"line|begins with") as caught:
            token_file.read_tokens(file)

        assert token not in str(caught.value)
        assert digest not in str(caught.value)
        assert caught.value.__cause__ is None


def test_all_mistakes_are_listed() -> None:
    text = '[[token]]\nname = "a"\n[[token]]\nname = "b"\nsha256 = "x"'
    with pytest.raises(ValueError, match=r".+") as caught:
        token_file.read(text)

    assert len(caught.value.args) == 2


def test_an_invalid_entry_is_not_written() -> None:
    with pytest.raises(ValueError, match="start of one"):
        token_file.entry("a", {Permission.REGISTER: ["*b"]}, admin=False)


@pytest.mark.parametrize("first", ["DNS:ops.example.com", "ops.example.com"])
def test_certificate_may_be_there_in_two_spellings(first: str) -> None:
    """Version 0.1.0 started with such a file. The exact name had effect."""
    second = {"DNS:ops.example.com", "ops.example.com"}.difference({first}).pop()
    entry = '[[token]]\nname = "{0}"\ncertificate = "{0}"\n'
    found = token_file.read(entry.format(first) + entry.format(second))

    grant = found.of_certificate(["ops.example.com"])
    assert grant is not None
    assert grant.name == "ops.example.com"
    with pytest.raises(ValueError, match="same sha256 or certificate"):
        token_file.read(entry.format(first) * 2)


EACH_KIND = f"""{BILLING % ("ab" * 32)}
[[token]]
name = "ops"
certificate = "ops.example.com"
admin = true
per_second = 100

[[token]]
name = "pods"
service_account = ["shop/*", "pay/*"]
write_keys = ["a/*"]

[[issuer]]
url = "https://issuer.invalid"
ca_file = "/etc/ca.pem"
"""
# Replicas of two versions compare their digests, so this value must never change.
DIGEST = "86d68ec06483a2f9764aebd4a07ee461"


@pytest.mark.parametrize(
    ("old", "new", "is_same"),
    [
        ("\n", "  # A comment.\r\n", True),
        ('["billing", "billing-*"]', '"billing-*, billing, billing"', True),
        ("abab", "ABAB", True),
        ("ops.example.com", "DNS:Ops.Example.com.", True),
        ("= 100", "= 100.0\nlock = []\nbackup = false", True),
        ('["*"]', '["*"]\nreport = ["*"]', True),
        ('"shop/*", "pay/*"', '"pay/*", "shop/*"', True),
        ("/etc/ca.pem", "/srv/ca.pem", True),
        ("abab", "cdcd", False),
        ('"ops"', '"root"', False),
        ("ops.example", "dev.example", False),
        ("true", "false", False),
        ("= 100", "= 101", False),
        ('["*"]', '["*"]\nreport = []', False),
        ('["*"]', '["*"]\nbackup = true', False),
        ("register", "policy", False),
        ("write_keys", "read_keys", False),
        (', "pay/*"', "", False),
        ("issuer.invalid", "other.invalid", False),
        ("[[issuer]]", '[[issuer]]\naudience = "other"', False),
    ],
)
def test_the_digest_ignores_only_the_form(old: str, new: str, is_same: bool) -> None:
    assert old in EACH_KIND
    assert (token_file.read(EACH_KIND.replace(old, new)).digest == DIGEST) is is_same


def test_the_digest_of_a_folder_is_that_of_one_file(tmp_path: Path) -> None:
    for number, table in enumerate(reversed(EACH_KIND.split("\n\n"))):
        (tmp_path / f"{number}.toml").write_text(table)

    assert token_file.read_tokens(tmp_path).digest == DIGEST
