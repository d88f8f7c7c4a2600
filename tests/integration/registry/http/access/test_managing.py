"""Administrators manage the cluster's tokens through `/tokens`."""

import asyncio
from contextlib import asynccontextmanager
from urllib.parse import quote

import msgspec
import pytest
from structlog.testing import capture_logs

from bench.launchers.issuer import CLUSTER, URL
from registry.errors import Unauthenticated
from registry.http.access import token_file
from registry.http.access.accounts import Issuer
from registry.http.access.gate import Gate
from registry.http.access.logins import KeySet, usable_keys
from registry.http.access.managing import edits, survey
from registry.http.request import ConnectionPeer
from registry.state.catalog.commands import MarkTokens
from registry.state.catalog.limits import Limits
from registry.state.catalog.tokens.store import RESTORED
from tests.support.api.crowds import serving
from tests.support.api.tokens import bearer, made_in_cluster, set_in_cluster

pytestmark = pytest.mark.slow

DAY_S, DAY_MS = 86_400, 86_400_000


def sha(secret):
    return token_file.digest_of(secret).hex()


def table(name, more="", secret=""):
    return f'[[token]]\nname = "{name}"\nsha256 = "{sha(secret or name)}"\n{more}\n'


def minted():
    return token_file.mint(for_cluster=True)[0]


FILE = table("ops", "admin = true\nbackup = true")


class Admin:
    def __init__(self, api):
        self.api, self.store = api, api.context.catalog.tokens

    async def __call__(self, request, token="ops", /, **body):
        method, _, path = request.partition(" ")
        answer = await self.api.request(
            method, f"/tokens{path}", body=body or None, headers=bearer(token)
        )
        assert answer.status >= 400 or answer.headers["Cache-Control"] == "no-store"
        assert not token_file._DIGEST_SOMEWHERE.search(answer.body.decode())
        return answer.json

    async def rights(self, secret):
        return (await self.api.get("/access", bearer(secret))).json.get("discover")

    async def fates(self, *entries):
        answer = await self("POST /import", tokens=entries)
        return [one["fate"] for one in answer["entries"]]


@asynccontextmanager
async def managed(file=FILE, **options):
    gate = Gate(token_file.read(file) if file else None)
    async with serving(gate=gate, **options) as api:
        yield Admin(api)


@asynccontextmanager
async def beside(file):
    """The member "b" has this file and applies nothing; "c" is silent."""
    async with managed() as admin, managed(file) as other:
        for member in "bc":
            await admin.api.consensus.add_member(member, deadline_s=0)
        admin.api.consensus.peers["b"] = other.api.consensus
        yield admin


@pytest.fixture(autouse=True)
def _short_wait(monkeypatch):
    monkeypatch.setattr(survey, "APPLY_S", 0.01)


@pytest.mark.parametrize("name", ["team a/shop.eu %2F?ü", "import"])
async def test_the_life_of_a_token_is_audited_without_secrets(name):
    at = f"/{quote(name, safe='')}"
    async with managed() as admin:
        with capture_logs() as lines:
            first = (await admin("POST", name=name, discover="a, b"))["secret"]
            assert await admin.rights(first) == ["a", "b"]
            second = (await admin(f"POST {at}/rotate"))["secret"]
            await admin(f"PATCH {at}", discover=["a"], per_second=0)
            assert await admin.rights(first) == await admin.rights(second) == ["a"]
            assert (await admin(f"DELETE {at}?keep_newest"))["removed"] == 1
            assert await admin.rights(first) is None
            assert (await admin(f"DELETE {at}"))["removed"] == 1
            assert (await admin(f"DELETE {at}"))["removed"] == 0
        assert await admin.rights(second) is None
        assert (await admin("DELETE /typo"))["code"] == "unknown_token_name"
        assert "was removed" in (await admin("POST", name="x", secret=first))["detail"]
    assert [e["of_token_name"] for e in lines if e.get("who") == "ops"] == [name] * 6
    assert '{"discover":["a"],"per_second":0}' in [e.get("of_fields") for e in lines]
    assert not any(text in str(lines) for text in (first, sha(first), "of_name"))


async def test_requests_with_their_own_secret_can_be_repeated():
    first, second = minted(), minted()
    async with managed() as admin:
        made = await admin("POST", name="shop", secret=first)
        assert await admin("POST", name="shop", secret=first) == made
        assert "token rotate" in (await admin("POST", name="shop"))["detail"]
        rotated = await admin("POST /shop/rotate", secret=second)
        assert await admin("POST /shop/rotate", secret=second) == rotated
        assert (await admin("POST /shop/rotate", secret=first))["status"] == 409


async def test_wrong_entries_are_refused():
    async with managed() as admin:
        for wrong in (
            {"expires": "1d"},
            {"secret": "srt_cluster_short"},
            {"sha256": sha("a")},
            {"certificate": "a", "secret": minted()},
            {"certificate": "a" * 1_000},
            {"discover": ["service"] * 7_000},
            {"discover": 5},
            {"subject": "a", "issuer": "unknown"},
            {"name": "shop "},
            {"name": ".."},
        ):
            answer = await admin("POST", **{"name": "shop"} | wrong)
            assert answer["code"] == "invalid_field", wrong
        await admin("POST", name="all", service_account="*/*")
        assert "gives admin" in (await admin("PATCH /all", admin=True))["detail"]


async def test_a_rotation_keeps_the_lifetime_and_prolongs_no_secret(monkeypatch):
    monkeypatch.setattr(edits, "MAX_ENTRIES", 16)
    async with managed() as admin:
        await made_in_cluster(admin.api.context, "shop")
        await admin("PATCH /shop", expires_seconds=DAY_S)
        (first,) = admin.store.of_name("shop")
        await admin("POST /shop/rotate")
        new = admin.store.of_name("shop")[1]
        assert new.expires_ms - new.created_ms == DAY_MS
        for life_s in (9 * DAY_S, 0):
            await admin("PATCH /shop", expires_seconds=life_s)
        ends = [one.expires_ms for one in admin.store.of_name("shop")]
        assert ends == [first.expires_ms, 0]
        answers = [await admin("POST /shop/rotate") for _ in range(15)]
        assert "--keep-newest" in answers[-1]["detail"]
        assert (await admin("POST /shop/rotate", overlap_seconds=0))["removed"] == 16


async def test_entries_with_different_rights_are_chosen_by_id():
    async with managed() as admin:
        await admin.fates(
            *({"name": "x", "sha256": sha(s), "discover": s} for s in "ab")
        )
        assert (await admin("POST /x/rotate"))["code"] == "token_conflict"
        assert (await admin("PATCH /x", discover="*"))["code"] == "token_conflict"
        a, b = (one.entry.id for one in admin.store.of_name("x"))
        new = (await admin("POST /x/rotate", id=a, overlap_seconds=0))["secret"]
        await admin("PATCH /x", id=b, discover="c")
        assert [await admin.rights(s) for s in ("a", "b", new)] == [None, ["c"], ["a"]]
        assert (await admin("DELETE /x?ID=wrong"))["code"] == "invalid_field"
        assert (await admin(f"DELETE /x?id={b}"))["removed"] == 1


async def test_an_import_overwrites_and_revives_nothing():
    entries = [{"name": name, "sha256": sha(name)} for name in "abc"]
    entries += [{"name": "d", "certificate": "DNS:D."}]
    async with managed() as admin:
        assert await admin.fates(*entries) == ["imported"] * 4
        await admin("PATCH /b", discover="b")
        await admin("POST /c/rotate")
        await admin("DELETE /d")
        more = {"name": "c", "sha256": sha("x")}, {"name": "e", "sha256": "short"}
        assert await admin.fates(*entries, *more) == [
            *("present", "differs", "removed", "removed", "refused", "refused")
        ]


async def test_writes_name_the_files_that_still_admit_the_client():
    account = '[[token]]\nname = "pods"\nservice_account = "a/b"\nissuer = "kubernetes"'
    async with managed(FILE + table("alias", secret="s") + account) as admin:
        await admin.fates({"name": "shop", "sha256": sha("s")})
        for request in ("PATCH /shop", "POST /shop/rotate", *["DELETE /shop"] * 2):
            assert (await admin(request))["files"] == {"a": ["alias"]}
        assert (await admin("DELETE /alias"))["files"] == {"a": ["alias"]}
        await admin("POST", name="web", service_account="a/b")
        assert (await admin("DELETE /web"))["files"] == {"a": ["pods"]}


async def test_refusals_have_the_remedy():
    async with managed("") as admin:
        assert "TOKENS_FILE" in (await admin("POST", name="x"))["detail"]
    async with managed(schema=12) as admin:
        assert "upgrade finalize" in (await admin("POST", name="x"))["detail"]


@pytest.mark.parametrize(
    "file", ["", table("ops", "admin = true")], ids=["off", "bare"]
)
async def test_only_a_leak_is_ended_while_a_members_file_is_not_ready(file):
    async with beside(file) as admin:
        await made_in_cluster(admin.api.context, "shop")
        assert (await admin("POST /shop/rotate"))["detail"].startswith("b must have")
        assert "secret" in await admin("POST /shop/rotate", overlap_seconds=0)
        removal = await admin("DELETE /shop")
        assert removal["unconfirmed"] == ["b", "c"]
        assert removal["without_tokens"] == ([] if file else ["b"])


async def test_the_first_unmarked_entry_needs_all_members():
    async with beside(FILE) as admin:
        assert "secret" in await admin("POST", name="shop")
        assert not admin.store.marks
        entry = {"name": "web", "certificate": "web"}
        assert "b, c" in (await admin("POST", **entry))["detail"]
        assert "b, c" in (await admin("POST /import", tokens=[entry]))["detail"]
        admin.api.consensus.peers |= dict.fromkeys("bc", admin.api.consensus)
        assert await admin.fates(entry) == ["imported"]
        admin.api.consensus.peers.clear()
        assert await admin.fates({"name": "db", "certificate": "db"}) == ["imported"]


async def test_the_pages_hold_the_cluster_and_every_file():
    async with beside(FILE + table("a:b") + table("z")) as admin:
        await admin("POST", name="shop")
        page, rows = {"next": ""}, []
        while page["next"] is not None:
            page = await admin(f"GET ?limit=1&after={page['next']}")
            rows += [(t["name"], t["source"], t.get("only_at")) for t in page["tokens"]]
        assert rows == [
            ("a:b", "file", ["b"]),
            ("ops", "file", None),
            ("shop", "cluster", None),
            ("z", "file", ["b"]),
        ]
        assert page["unanswered"] == ["c"]
        assert len((await admin("GET ?search=OP"))["tokens"]) == 2
        assert len((await admin("GET ?name=ops"))["tokens"]) == 1


async def test_an_administrator_is_judged_again_after_the_barrier():
    async with managed() as admin:
        context = admin.api.context
        secret = await made_in_cluster(context, "former", admin=True)
        context.consensus.read_barrier = lambda **_: set_in_cluster(context, "former")
        assert (await admin("POST", secret, name="x"))["code"] == "unknown_token"
        assert not admin.store.holders


async def test_changes_at_the_same_time_all_take_effect():
    async with managed() as admin:
        await admin("POST", name="x")
        consensus, both = admin.api.consensus, asyncio.Barrier(2)
        propose = consensus.propose

        async def together(*args, **options):
            await both.wait()
            consensus.propose = propose
            return await propose(*args, **options)

        consensus.propose = together
        await asyncio.gather(admin("PATCH /x", lock="a"), admin("PATCH /x", link="b"))
        entry = admin.store.of_name("x")[0].entry
        assert entry.lock + entry.link == ("a", "b")


async def test_expired_entries_make_room():
    async with managed(limits=Limits(tokens=2)) as admin:
        for name in ("old", "renewed"):
            await made_in_cluster(admin.api.context, name, expires_ms=2)
        await admin("PATCH /renewed", expires_seconds=0)
        await admin("POST", name="new")
        assert (await admin("POST", name="more"))["code"] == "too_many_tokens"
        assert set(admin.store.holders) == {"renewed", "new"}


async def test_a_review_ends_the_notice_of_a_restore():
    async with managed() as admin:
        await admin.api.context.propose(MarkTokens(mark=RESTORED, at_ms=1))
        assert (await admin("GET"))["needs_review"]
        await admin("POST /review")
        assert not (await admin("GET"))["needs_review"]


async def test_a_mistyped_or_misplaced_option_changes_nothing():
    async with managed() as admin:
        await admin("POST", name="x")
        before = admin.store.of_name("x")
        for request, body in (
            ("DELETE /x?keep_latest", {}),
            ("DELETE /x?Stale", {}),
            ("DELETE /x?id=", {}),
            ("DELETE /x", {"keep_newest": True}),
            ("PATCH /x?id=0123456789abcdef", {"admin": True}),
            ("POST /x/rotate?overlap_seconds=0", {}),
            ("POST ?expires_seconds=60", {"name": "y"}),
        ):
            assert (await admin(request, **body)).get("status") == 400, request
        assert admin.store.of_name("x") == before


async def test_keep_newest_removes_only_secrets():
    known_by = {"certificate": "x"}, {"sha256": sha("a")}, {"sha256": sha("b")}
    known_by += ({"service_account": "a/b"},)
    async with managed(FILE + '[[token]]\nname = "x"\ncertificate = "y"') as admin:
        await admin.fates(*({"name": "x", "discover": "x"} | one for one in known_by))
        answer = await admin("DELETE /x?keep_newest")
        assert (answer["removed"], answer["files"]) == (1, {})
        assert [await admin.rights(secret) for secret in "ab"] == [None, ["x"]]


async def test_a_removal_names_the_broader_patterns_that_admit_the_account():
    pods = '[[token]]\nname = "pods"\nservice_account = "shop/*"'
    async with managed(FILE + pods) as admin:
        for name, account in (("web", "shop/web"), ("all", "*/web"), ("db", "a/db")):
            await admin("POST", name=name, service_account=account)
        for request, expected in (
            ("PATCH /web", ({}, None)),
            ("DELETE /db", ({}, None)),
            *[("DELETE /web", ({"a": ["pods"]}, ["all"]))] * 2,
        ):
            answer = await admin(request)
            assert (answer["files"], answer.get("also_admitted_as")) == expected


async def test_report_can_follow_discover_again():
    async with managed() as admin:
        await admin("POST", name="x", discover="a", report="b")
        assert (await admin("PATCH /x", report=None))["tokens"][0]["report"] == ["b"]
        both = await admin("PATCH /x", report="a", report_as_discover=True)
        assert "contradicts" in both["detail"]
        await admin("PATCH /x", report_as_discover=True)
        assert admin.store.of_name("x")[0].entry.report is None


async def test_imported_clients_keep_their_rights_when_they_leave_the_file():
    services = [f"payments-backend-{number}" for number in range(1_000)]
    secrets = [f"host-{number}" for number in range(60)]
    text = "".join(table("agents", f'register = "{s}"', s) for s in secrets)
    text += table("wide", f"discover = {services}\nreport = []\nper_second = 5")
    text += """
        [[token]]
        name = "web"
        certificate = "DNS:Web.Example."
        write_keys = "a/*"
        [[token]]
        name = "pods"
        service_account = "*/*"
        discover = "*"
        register = "{name}.{namespace}"
    """
    clients = [((), s) for s in (*secrets, "wide", CLUSTER.token("a/b", padding=None))]
    clients += [(("web.example",), None)]

    def rights():
        grants = (
            gate.admit(ConnectionPeer("a", names=names), s) for names, s in clients
        )
        return [
            (g.name, g.services, g.is_admin, g.rate_limit and g.rate_limit.per_second)
            for g in grants
        ]

    async with managed(FILE + text) as admin:
        gate = admin.api.context.gate
        gate.logins.key_sets[Issuer().source] = KeySet(URL, usable_keys([CLUSTER.jwk]))
        before, entries = rights(), msgspec.to_builtins(gate.tokens.entries[1:])
        assert set(await admin.fates(*entries)) == {"imported"}
        assert rights() == before
        gate.renew(token_file.read(FILE))
        assert rights() == before
        # With the time of the import, the list would say that it was never used.
        assert "created_at" not in (await admin("GET ?name=web"))["tokens"][0]


async def test_the_entries_of_a_name_must_fit_into_one_command():
    large = {"name": "x", "discover": ["s" * 50] * 900}
    async with managed() as admin:
        entries = [large | {"sha256": sha(secret)} for secret in "abc"]
        assert await admin.fates(*entries) == ["refused"] * 3
        assert await admin.fates(entries[0]) == ["imported"]
        assert "secret" in await admin("POST /x/rotate")
        assert (await admin("POST /x/rotate"))["code"] == "token_conflict"


async def test_an_expired_copy_does_not_replace_the_files_entry():
    (entry,) = token_file.read(table("x")).entries
    async with managed() as admin:
        await set_in_cluster(admin.api.context, "x", entry, expires_ms=2)
        assert await admin.fates(msgspec.to_builtins(entry)) == ["differs"]


async def test_a_refusal_says_where_certificates_and_accounts_are_listed():
    def assert_refused(place):
        signed = CLUSTER.token("other/web", padding=None)
        for names, token in ((("other",), None), ((), signed)):
            with pytest.raises(Unauthenticated, match=f"{place} has no entry"):
                gate.admit(ConnectionPeer("a", names=names), token)

    async with managed() as admin:
        gate = admin.api.context.gate
        gate.logins.key_sets[Issuer().source] = KeySet(URL, usable_keys([CLUSTER.jwk]))
        await admin("POST", name="secret")
        assert_refused("the tokens file")
        for kind in ("certificate", "service_account"):
            await admin("POST", name=kind, **{kind: "shop/web"})
            assert_refused("`registry token list`")


async def test_a_token_of_the_file_is_replaced_there():
    async with managed() as admin:
        assert "#change-the-file" in (await admin("POST /ops/rotate"))["detail"]
