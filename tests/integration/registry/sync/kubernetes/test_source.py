"""The source beside a failing API server."""

import base64
import ssl

import orjson
import pytest

from bench.launchers.certificates import Authority
from registry.protocols.registrations import registration
from registry.sync.kubernetes.api import Api
from registry.sync.source import NOT_READ
from tests.integration.registry.sync.kubernetes.fake import (
    SLICES,
    A,
    B,
    C,
    FakeApi,
    pod,
    service,
    slice_of,
)
from tests.support.command_line import run, unused_url
from tests.support.until import until

GONE = {"code": 410, "message": "too old resource version"}


def shop(*more):
    return FakeApi(service(), slice_of(pod(A)), *more)


def hosts(source):
    return None if source.error else {w.body["host"] for w in source.listing().wanted}


async def lists(source, *wanted):
    await until(lambda: hosts(source) == set(wanted))


async def test_nothing_is_announced_before_the_last_page():
    api = shop(slice_of(pod(B), name="b"))
    api.later_pages.clear()
    async with api.followed() as source:
        await until(lambda: len(api.requests) == 4)
        assert (source.error, source.updated.is_set()) == (NOT_READ, False)
        api.later_pages.set()
        await source.updated.wait()
        assert hosts(source) == {A, B}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("status", "body", "told"),
    [
        (403, '{"message": "no list"}', "403: no list; see docs/"),
        (429, "", "429"),
        (500, "<html>", "500"),
        (410, "", "410"),
        (200, "{}", "does not answer as an API server"),
    ],
)
async def test_an_error_is_no_empty_list(status, body, told):
    api = shop()
    async with api.followed() as source:
        await lists(source, A)
        api.answers[SLICES] = status, body
        api.send(SLICES, "ERROR", GONE)
        await until(lambda: hosts(source) != {A})
        assert told in source.error
        api.answers.clear()
        await lists(source, A)


async def test_forbidden_namespace_keeps_its_copies_and_delays_no_other():
    api = shop(service({"name": "b"}, "shop2"), slice_of(pod(B), namespace="shop2"))
    api.answers[SLICES] = 403, ""
    async with api.followed(("shop", "shop2")) as source:
        await source.updated.wait()
        listing = source.listing()
        assert hosts(source) == {B}
        assert listing.problems[0].startswith("namespace shop: ")
        assert source.partial_error.startswith("namespace shop: ")
        assert listing.keeps(f"pod shop/web-0 at {A} of Service web")
        assert not listing.keeps(listing.wanted[0].origin)


async def test_an_event_makes_only_the_copies_that_changed():
    api = shop()
    async with api.followed() as source:
        await lists(source, A)
        (before,) = source.listing().wanted
        api.put(slice_of(pod(A), pod(B)))
        await lists(source, A, B)
        assert source.listing().wanted[0] is before


async def test_at_the_first_start_the_older_service_gets_a_name():
    api = shop(service({}, "a", "2027"), slice_of(pod(B), namespace="a"))
    async with api.followed(()) as source:
        await lists(source, A)
        (problem,) = source.listing().problems
        assert problem.startswith(
            "Service a/web: the name web belongs to the namespace"
        )


@pytest.mark.slow
async def test_a_410_in_the_stream_leads_to_a_new_list():
    api = shop()
    async with api.followed() as source:
        await lists(source, A)
        api.put(slice_of(pod(B)), is_told=False)
        api.send(SLICES, "BOOKMARK", {"metadata": {"resourceVersion": "7"}})
        api.send(SLICES, "ERROR", GONE)
        await lists(source, B)


@pytest.mark.slow
async def test_long_lines_are_read_and_silent_watches_replaced():
    api = shop()
    async with api.followed() as source:
        await lists(source, A)
        api.put(slice_of(pod(A), pod(B), padding="x" * 2**21))
        await lists(source, A, B)
        assert len(api.requests) == 4
    async with api.followed(answer_s=1) as source:
        await lists(source, A, B)
        api.put(slice_of(pod(A), pod(B), pod(C)), is_told=False)
        await lists(source, A, B, C)


async def test_a_lax_authority_is_trusted_and_files_are_read_again(tmp_path):
    """The authority has no key usage, which Python 3.13 refuses by default."""
    files = Authority(tmp_path, is_old=True).issue("api", dns=("localhost",))
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(files.cert_file, files.key_file)
    api, token, trusted = shop(), tmp_path / "t", Authority(tmp_path, "other").ca_file
    token.write_text("first")
    async with api.followed(tls=tls, token_file=token, ca_file=trusted) as source:
        await until(lambda: "--api-ca-file" in source.error)
        token.write_text("second\r\n", encoding="utf-16")
        trusted.write_bytes(files.ca_file.read_bytes())
        await lists(source, A)
    assert api.requests[-1].headers["Authorization"] == "Bearer second"


async def test_service_that_wants_slices_is_told_the_missing_option():
    async with FakeApi(service({"from": "db"}, selector={})).followed() as source:
        await lists(source)
        assert "needs --write-slices shop" in source.listing().problems[0]


@pytest.mark.parametrize(
    ("words", "told"),
    [
        ("", "either --namespace"),
        ("-A -n a", "either --namespace"),
        ("-n a,B", "'B' must be the name of a namespace"),
        ("-n a --write-slices b", "needs --namespace b"),
        ("-A --api-url localhost", "must be https://HOST:PORT"),
        ("-A --api-token-file missing", "missing: No such file"),
        ("-A --api-ca-file missing", "missing: No such file"),
        ("-A", "nothing listens there"),
    ],
)
def test_wrong_options_are_refused_with_the_reason(words, told):
    url = unused_url()
    usual = ("sync", "kubernetes", "--cluster=a", "--dry-run", f"--api-url={url}")
    result = run(url, *usual, *words.split())
    assert result.exit_code != 0
    assert told in result.output


async def test_a_typo_in_an_older_service_takes_no_name():
    api = shop(service({"sync": "flase"}, "dev", "2020"))
    async with api.followed(()) as source:
        await lists(source, A)


@pytest.mark.parametrize(
    "notes", [{"version": "1\n2"}, {f"metadata.k{n}": "x" for n in range(63)}]
)
async def test_a_key_that_the_registry_would_refuse_is_left_out(notes):
    async with FakeApi(service(notes), slice_of(pod(A))).followed() as source:
        await lists(source, A)
        listing = source.listing()

    assert listing.problems
    assert registration.parse(orjson.dumps(listing.wanted[0].body)).host == A


def test_an_account_that_was_created_again_is_the_same_source(tmp_path):
    def identity(account, uid):
        about = {"serviceaccount": {"uid": uid}}
        claims = orjson.dumps({"iss": "k8s", "sub": account, "kubernetes.io": about})
        (tmp_path / "token").write_bytes(b"a.%s.b" % base64.urlsafe_b64encode(claims))
        return Api("https://127.0.0.1:1", tmp_path / "token").identity

    assert identity("sync", "1") == identity("sync", "2") != identity("other", "1")
