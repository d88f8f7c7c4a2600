"""People get the permissions of their groups, under their own names."""

import time
from urllib.parse import unquote

import pytest

from bench.launchers.issuer import CLUSTER, URL, admit, trusting
from registry.errors import UnknownToken
from registry.http.access import token_file
from registry.http.access.grants import Permission
from registry.support.wording.redaction import redact


def issuer(more='client_id = "registry"'):
    return f'[[issuer]]\nname = "company"\nurl = "{URL}"\n{more}\n'


def entry(known_by, rights):
    return f'[[token]]\nname = "team"\nissuer = "company"\n{known_by}\n{rights}\n'


TEAMS = (
    entry('group = "Team Shop, EU"', 'register = "shop"')
    + entry('group = ["pay", "pay-*"]', 'register = "billing"\nper_second = 5')
    + entry('subject = "bob"', 'register = "bobs"')
)


def token(**claims):
    usual = {
        "sub": "1",
        "aud": "registry",
        "preferred_username": "ann",
        "padding": None,
    }
    return CLUSTER.token(**usual | {"groups": ["pay"]} | claims)


@pytest.mark.parametrize(
    ("claims", "services"),
    [
        ({"groups": ["other", "pay-eu", "Team Shop, EU"]}, ("shop", "billing")),
        ({"groups": "Team Shop, EU"}, ("shop",)),
        ({"groups": [7, None, ["x"], "pay"]}, ("billing",)),
        ({"groups": ["pay", *(f"{n:036}" for n in range(100))]}, ("billing",)),
        ({"sub": "bob"}, ("billing", "bobs")),
    ],
)
def test_a_person_gets_the_permissions_of_all_their_groups(claims, services):
    grant = admit(trusting(issuer() + TEAMS), token(**claims))

    assert (grant.name, grant.patterns(Permission.REGISTER)) == (
        "company~ann",
        services,
    )


def test_two_tokens_of_a_person_share_a_rate_limit_but_no_groups():
    gate = trusting(issuer() + TEAMS)
    first, second = admit(gate, token()), admit(gate, token(groups=["pay", "other"]))

    assert first.rate_limit is second.rate_limit
    assert not admit(gate, token(groups="Team Shop, EU")).allows(
        Permission.REGISTER, "billing"
    )


@pytest.mark.parametrize(
    ("claims", "text"),
    [
        ({"groups": ["PAY", "bob"]}, "matches a group in the token: 'PAY', 'bob'"),
        ({"groups": None, "sub": "pay"}, "no claim 'groups'"),
        ({"groups": None, "_claim_names": {"groups": "src1"}}, "too many groups"),
        ({"groups": None, "sap_intospect": ["groups"]}, "too many groups"),
        ({"groups": [f"{n:036}" for n in range(200)]}, "too many groups"),
        ({"preferred_username": None}, "no claim 'preferred_username'"),
        ({"preferred_username": "x" * 201}, "1 to 200 characters"),
        ({"aud": "service-registry"}, "needs an ID token of that client_id"),
        ({"aud": ["registry", "wiki"], "azp": "wiki"}, r"'wiki' \(claim azp\)"),
        ({"exp": time.time() - 5}, "log in again.*compare the clocks"),
    ],
)
def test_a_refusal_says_what_is_wrong(claims, text):
    with pytest.raises(UnknownToken, match=text):
        admit(trusting(issuer() + TEAMS), token(**claims))


def test_an_issuer_without_entries_names_the_groups_that_need_one():
    with pytest.raises(UnknownToken, match="in the token: 'pay'"):
        admit(trusting(issuer()), token())


def test_the_issuer_names_the_claims():
    fields = 'client_id = "registry"\ngroups_claim = "roles"\nname_claim = "email"'
    gate, claims = trusting(issuer(fields) + TEAMS), {"roles": "pay", "email": "a@b"}

    assert admit(gate, token(**claims)).name == "company~a@b"
    with pytest.raises(UnknownToken, match="no claim 'roles'"):
        admit(gate, token(email="a@b"))
    with pytest.raises(UnknownToken, match="has not verified"):
        admit(gate, token(**claims, email_verified=False))


@pytest.mark.parametrize("name", ["ann@example.com", "urn:ann@example.com"])
def test_no_name_is_hidden_as_a_secret(name):
    client = admit(trusting(issuer() + TEAMS), token(preferred_username=name)).name

    assert unquote(redact(client)) == f"company~{name}"


def test_an_issuer_of_programs_goes_by_the_subject_as_before():
    gate = trusting(issuer("") + entry('subject = "bob"', 'register = "bobs"'))
    grant = admit(gate, token(sub="bob", aud="service-registry", azp=7, groups=7))

    assert (grant.name, grant.is_person) == ("company:bob", False)


def test_a_group_of_one_issuer_gives_nothing_at_another():
    other = issuer('client_id = "other"').replace("company", "partner")

    with pytest.raises(UnknownToken, match="for the issuer partner"):
        admit(trusting(issuer() + other + TEAMS), token(aud="other"))


@pytest.mark.parametrize(
    ("text", "mistake"),
    [
        (TEAMS, "needs issuer"),
        (issuer() + entry('group = "*"', "admin = true"), "admin to every group"),
        (issuer() + entry('group = "a"\nsubject = "a"', ""), "needs either"),
        (issuer('client_id = "a"\naudience = "b"'), "leave out audience"),
        (issuer('client_id = "a"\ntoken_url = "https://a;b"'), "needs https://"),
        (issuer().replace('name = "company"', ""), "a name of its own"),
    ],
)
def test_mistakes_in_the_file_are_named(text, mistake):
    with pytest.raises(ValueError, match=mistake):
        token_file.read(text)


def test_replicas_notice_that_their_files_name_other_claims():
    extras = ("", 'groups_claim = "roles"', 'name_claim = "email"')
    files = (issuer(f'client_id = "a"\n{extra}') + TEAMS for extra in extras)

    assert len({token_file.read(text).digest for text in files}) == 3
