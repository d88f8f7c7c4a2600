"""A large file of tokens gives the same rights, and a login costs no more."""

import hashlib
import random
import re
import sys
from collections.abc import Callable

import pytest

from bench.launchers.issuer import CLUSTER, URL, Signer, admit, entry, trusting
from registry.errors import UnknownToken
from registry.http.access.accounts import ACCOUNT_PREFIX
from registry.http.access.grants import Permission
from tests.support.examples import examples

ISSUERS = "".join(
    f'[[issuer]]\nname = "{name}"\nurl = "{URL}"\nkeys_file = "/{name}"\n'
    for name in ("ci", "other")
)
SUBJECT = 'issuer = "ci"\nsubject = '
# How entry # recognizes its client, and the subject of that client's token.
KINDS = {
    "token": ('sha256 = "DIGEST"', ""),
    "certificate": ('certificate = "client-#"', ""),
    "account": ('service_account = "team-#/web"', ACCOUNT_PREFIX + "team-#:web"),
    "namespace": ('service_account = "team-#/*"', ACCOUNT_PREFIX + "team-#:web"),
    "name": ('service_account = "*/web-#"', ACCOUNT_PREFIX + "shop:web-#"),
    "subject": (SUBJECT + '"repo:example/#:main"', "repo:example/#:main"),
    "middle": (SUBJECT + '"repo:*/#:*"', "repo:example/#:main"),
}


def _steps(work: Callable[[], object]) -> int:
    """Count the lines of Python that it runs."""
    count, former = 0, sys.gettrace()

    def trace(*_):
        nonlocal count
        count += 1
        return trace

    sys.settrace(trace)
    try:
        work()
    finally:
        sys.settrace(former)
    return count


def _file(kind: str, size: int) -> str:
    def of(number: str) -> str:
        digest = hashlib.sha256(f"client-{number}".encode()).hexdigest()
        return entry(KINDS[kind][0].replace("#", number).replace("DIGEST", digest))

    return ISSUERS + "".join(of(str(number)) for number in range(size))


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_first_login_takes_about_the_same_work_with_many_entries(kind):
    def first_login(size: int) -> int:
        gate, subject = trusting(_file(kind, size)), KINDS[kind][1].replace("#", "42")
        token = CLUSTER.token(sub=subject, padding=None) if subject else "client-42"
        return _steps(lambda: admit(gate, token, "client-42"))

    first_login(100)  # The first one in a process also fills the libraries' caches.
    assert first_login(examples(10_000)) < 1.2 * first_login(100)


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_work_of_loading_grows_no_faster_than_the_file(kind):
    small, large = _file(kind, 50), _file(kind, 500)
    assert _steps(lambda: trusting(large)) < 10.5 * _steps(lambda: trusting(small))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(examples(20)))
def test_rights_are_those_of_trying_each_pattern(seed):
    chance = random.Random(seed)

    def word(letters: str, longest: int) -> str:
        return "".join(chance.choices(letters, k=chance.randint(1, longest)))

    def name(field: str, stars: str = "") -> str:
        if field == "subject":
            return word("aaab/?[." + stars, 6)
        return f"{word('aab' + stars, 3)}/{word('aab.' + stars, 4)}"

    def matches(pattern: str, text: str) -> bool:
        return bool(re.fullmatch(".*".join(map(re.escape, pattern.split("*"))), text))

    fields = ("subject", "service_account")
    entries = [
        (chance.choice(("ci", "other")), field, [name(field, "***") for _ in range(2)])
        for field in chance.choices(fields, k=80)
    ]
    text = ISSUERS + "".join(
        entry(
            f'issuer = "{issuer}"', f"{field} = {patterns}", f'discover = "s{number}"'
        )
        for number, (issuer, field, patterns) in enumerate(entries)
    )
    is_key_shared = seed % 2 == 1
    gate = trusting(text, other=CLUSTER if is_key_shared else Signer())
    for field in chance.choices(fields, k=100):
        account = name(field)
        expected = tuple(
            f"s{number}"
            for number, (issuer, kind, patterns) in enumerate(entries)
            if (issuer == "ci" or is_key_shared) and kind == field
            if any(matches(pattern, account) for pattern in patterns)
        )
        claims = {"sub": account} if field == "subject" else {}
        token = CLUSTER.token(account, padding=None, **claims)
        if expected:
            assert admit(gate, token).services[Permission.DISCOVER] == expected, account
        else:
            with pytest.raises(UnknownToken, match="claim sub"):
                admit(gate, token)
