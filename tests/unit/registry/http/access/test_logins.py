"""Which signed tokens are admitted, and with which rights."""

import time
from itertools import product
from unittest.mock import Mock, patch

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from jwt.algorithms import RSAAlgorithm

from bench.launchers.issuer import CLUSTER, SHOP, URL, Signer, admit, entry, trusting
from registry.errors import NotPermitted, UnknownToken
from registry.http.access import logins, token_file
from registry.http.access.accounts import Account, is_confined
from registry.http.access.gate import demand
from registry.http.access.grants import EVERY, Grant, Permission
from registry.support.wording.redaction import redact

OTHER = f'[[issuer]]\nname = "other"\nurl = "{URL}"\n'
ANYWHERE = 'service_account = "*/*"'


@pytest.mark.parametrize(
    ("claims", "said"),
    [
        ({"iss": URL + "/x"}, "claim iss"),
        ({"aud": "api"}, "claim aud"),
        ({"aud": []}, "claim aud"),
        ({"aud": None}, "`aud`"),
        ({"exp": 1}, "claim exp"),
        ({"exp": None}, "`exp`"),
        ({"exp": float("nan")}, r"\.exp"),
        ({"nbf": 1e11}, "claim nbf"),
        ({"sub": "system:serviceaccount:shop2:web"}, "'shop2/web' .claim sub"),
        ({"sub": "system:serviceaccount:shop:*"}, "claim sub"),
        ({"sub": "shop/web"}, "claim sub"),
        ({"padding": "x" * 6_000}, "the limit is 8000"),
    ],
)
def test_refusal_names_the_claim_and_not_the_token(claims, said):
    token = CLUSTER.token(**claims)
    with pytest.raises(UnknownToken, match=said) as refusal:
        admit(trusting(), token)
    assert not any(part in refusal.value.detail for part in token.split("."))


def test_only_the_issuers_signature_counts():
    claims = jwt.decode(CLUSTER.token(), options={"verify_signature": False})
    for token, said in (
        (Signer().token(), "signature"),
        (jwt.encode(claims, None, "none"), "header alg"),
        (jwt.encode(claims, jwt.Key.load("s" * 32, "HS256")), "header alg"),
        ("eyJ.\udcff.", "damaged"),
    ):
        with pytest.raises(UnknownToken, match=said):
            admit(trusting(), token)


def test_unusable_keys_are_skipped():
    others = [{}, {"kty": "oct", "k": "c2VjcmV0"}, {"kty": "RSA", "alg": "none"}]
    assert logins.usable_keys([*others, CLUSTER.jwk | {"use": "enc"}]) == []


def test_issuers_clock_may_be_a_little_ahead():
    assert admit(trusting(), CLUSTER.token(nbf=time.time() + 30)).name == "shop/web"


def test_signature_is_checked_once_while_the_rights_follow_the_file():
    gate, token = trusting(), CLUSTER.token()
    with patch.object(jwt, "decode", wraps=jwt.decode) as decode:
        assert admit(gate, token).services[Permission.REGISTER] == ("web",)
        gate.renew(token_file.read(SHOP.replace("{name}", "{namespace}.*")))
        assert admit(gate, token).services[Permission.REGISTER] == ("shop.*",)
    assert decode.call_count == 1

    gate.renew(token_file.read(SHOP + '[[issuer]]\naudience = "staging"'))
    with pytest.raises(UnknownToken, match="claim aud"):
        admit(gate, token)
    assert admit(gate, CLUSTER.token(aud="staging"))


def test_entries_add_up_and_each_account_has_its_own_limit():
    more = entry('service_account = ["a/b", "shop/w*"]', 'register = "www"')
    gate = trusting(f"{SHOP}per_second = 0.5\n{more}per_second = 1\n{SHOP}")
    grants = [admit(gate, CLUSTER.token(f"shop/{n}")) for n in ("web", "web", "cart")]

    assert grants[0].services[Permission.REGISTER] == ("web", "www")
    assert grants[2].services[Permission.REGISTER] == ("cart",)
    assert [grant.rate_limit.wait_s(0) for grant in grants] == [0, 1, 0]


def test_clusters_with_the_same_url_keep_their_own_rights():
    other = Signer()
    admins = entry('issuer = "other"', 'service_account = "shop/*"', "admin = true")
    gate = trusting(SHOP + OTHER + admins, other=other)
    ours, theirs = admit(gate, CLUSTER.token()), admit(gate, other.token())

    assert (ours.name, ours.is_admin) == ("shop/web", False)
    assert (theirs.name, theirs.is_admin) == ("other:shop/web", True)
    assert not theirs.services[Permission.REGISTER]


def test_subject_matches_no_service_account():
    gate = trusting(OTHER + entry('issuer = "other"', 'subject = ["*web", "a[1]?"]'))
    assert admit(gate, CLUSTER.token(sub="a[1]?")).name == "other:a[1]?"
    for token in (CLUSTER.token(), CLUSTER.token(sub="a1b")):
        with pytest.raises(UnknownToken, match="claim sub"):
            admit(gate, token)


def test_readers_of_all_namespaces_may_neither_report_nor_back_up():
    readers = entry(ANYWHERE, 'discover = "*"')
    grant = admit(trusting(readers), CLUSTER.token())
    assert [right for right in Permission if grant.allows(right, EVERY)] == [
        Permission.DISCOVER
    ]
    for text in (SHOP, readers + 'report = "*"'):
        assert admit(trusting(text), CLUSTER.token()).allows(Permission.REPORT, "cart")


def test_certificate_counts_if_the_token_is_for_a_proxy():
    gate = trusting(SHOP + entry('certificate = "ops"'))
    assert admit(gate, CLUSTER.token(aud="proxy"), "ops").name == "pods"


@pytest.mark.parametrize(
    ("text", "said"),
    [
        (entry(ANYWHERE, 'register = "{name}"'), "list the namespaces"),
        (entry(ANYWHERE, 'register = "{namespace}-{name}"'), "by a dot"),
        (entry(ANYWHERE, 'policy = "{namespace}*"'), "gives policy"),
        (entry(ANYWHERE, "backup = true"), "gives backup"),
        (entry('service_account = ["a/b", "t-*/b"]', "admin = true"), "gives admin"),
        (entry('service_account = "shop"'), "NAMESPACE/NAME"),
        (entry(ANYWHERE, 'certificate = "a"'), "needs either"),
        (entry(ANYWHERE, 'discover = "{pod}"'), "{name} and {namespace}"),
        (entry('certificate = "a"', 'register = "{name}"'), "with service_account"),
        (entry(ANYWHERE, 'issuer = "other"'), "needs issuer"),
        (entry('subject = "a"'), "needs issuer"),
        (entry('subject = "*"', "admin = true"), "every subject"),
        (entry('subject = "system:serviceaccount:*"'), "write service_account"),
        (OTHER * 2, "line 4: issuer 2 .* same name"),
        (OTHER.replace("https", "http"), "https://"),
        (OTHER + 'keys_file = "keys.json"', "absolute"),
        (OTHER + "audience = 1", "wrong audience"),
        ('[[issuer]]\nname = "other"', "needs a url"),
        ("[issuer]", "two brackets"),
        (OTHER.replace("other", "a:b"), "needs a name"),
        (OTHER + 'audience = ""', "empty audience"),
        (OTHER + f'keys_url = "{URL}"\nkeys_file = "/k"', "either keys_url or"),
        (OTHER + 'keys_file = "/k"\nca_file = "/ca"', "fetches nothing"),
        (OTHER + entry('certificate = "a"', 'issuer = "other"'), "has an issuer"),
        (entry('certificate = "a"', "admin = false", "Admin = true"), "admin twice"),
        pytest.param(OTHER * 33, "at most 32 issuers", id="many issuers"),
        pytest.param(OTHER * 23, "and 2 more mistakes", id="many mistakes"),
    ],
)
def test_mistake_in_the_file_is_explained(text, said):
    with pytest.raises(ValueError, match=said):
        token_file.read(text)


def test_no_confined_pattern_gives_a_service_to_two_namespaces():
    parts = ("{name}", "{namespace}", ".", "-", "")
    written = {"".join(each) for each in product(*[parts] * 4, ("", "*"))}
    confined = set(filter(is_confined, written))
    assert {"{name}.{namespace}", "{namespace}.*", "{namespace}"} <= confined
    names = ("a", "b", "a-a", "a.b")
    accounts = [Account(*each) for each in product(names[:3], names)]
    for pattern, one, other in product(confined, accounts, accounts):
        grant = Grant("", {Permission.REGISTER: (one.fill_in(pattern),)})
        if grant.allows(Permission.REGISTER, other.fill_in(pattern)):
            assert one.namespace == other.namespace, pattern


def test_logs_hide_signed_tokens():
    assert redact(f"got '{CLUSTER.token()}' here") == "got 'eyJ(hidden)' here"


def test_rsa_key_takes_other_algorithms_only_if_it_names_none():
    key = rsa.generate_private_key(65537, 2048)
    public = RSAAlgorithm.to_jwk(key.public_key(), as_dict=True)
    claims = jwt.decode(CLUSTER.token(padding=""), options={"verify_signature": False})
    token = jwt.encode(claims, jwt.Key.load(key, "PS256"))
    assert admit(trusting(kubernetes=Mock(jwk=public)), token).name == "shop/web"
    with pytest.raises(UnknownToken, match="alg"):
        admit(trusting(kubernetes=Mock(jwk=public | {"alg": "RS256"})), token)


def test_refusal_does_not_advise_to_widen_a_shared_entry():
    with pytest.raises(NotPermitted, match=r'its own with register = \["orders"\]'):
        demand(admit(trusting(), CLUSTER.token()), Permission.REGISTER, "orders")


@pytest.mark.parametrize("subject", [None, 7, ["system:serviceaccount:shop:web"]])
def test_token_whose_subject_is_no_text_claims_no_right(subject):
    claims_permission, tokens = (
        trusting().logins.claims_permission,
        token_file.read(SHOP),
    )

    assert claims_permission(CLUSTER.token(), tokens, Permission.REGISTER)
    assert not claims_permission(
        CLUSTER.token(sub=subject), tokens, Permission.REGISTER
    )
