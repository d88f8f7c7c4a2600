"""Writing `(hidden)` back keeps the secret for the same target, and is never probed."""

import random

import pytest
from msgspec.structs import replace

from registry.health.leases.check_plan import CheckSettings, plans_of
from registry.http.access import token_file
from registry.http.access.gate import Gate
from registry.model import Check, NamedCheck, OtherProbe, RegistrationRequest
from registry.protocols import hidden_values
from registry.state.catalog.commands import Register
from registry.support.wording.redaction import (
    HIDDEN,
    has_hidden,
    redact_url,
    restored_url,
)
from tests.support.api.syncs import pod, registry
from tests.support.api.tokens import ENTRIES, TOKENS, by, gate_of
from tests.support.registrations import registration

SHOP = registration("shop", "10.0.0.1", 80, service_id="one")
PATH, SHOWN = "/health?key=hunter2", "/health?key=(hidden)"


def probes(bed, service_id="one"):
    plans = plans_of(bed.catalog.registration(service_id), CheckSettings())
    targets = [t for plan in plans for t in (plan.target, plan.target.alternative) if t]
    return [(one.kind, one.port, one.path) for one in targets]


async def write(bed, headers=None, **fields):
    body = SHOP | fields
    answer = await bed.api.request("POST", "/register", body=body, headers=headers)
    assert answer.status == 200, answer.body
    return answer


@pytest.mark.parametrize(
    "sent",
    [
        {"health_endpoint": PATH},
        {"health_endpoint": f"https://10.0.0.1:80{PATH}"},
        {"health_endpoint": "/health?key=other", "check": {"path": PATH}},
        {"check": {"http": f"http://10.0.0.1:90{PATH}"}},
    ],
)
async def test_what_was_read_can_be_written_back_with_or_without_its_id(sent):
    async with registry() as bed:
        await write(bed, **sent)
        before = probes(bed)
        (shown,) = (await bed.api.get("/services/shop")).json["instances"]

        await bed.api.request("DELETE", "/deregister/one")
        for service_id in ("one", "one", None):
            answer = await write(bed, **shown | {"service_id": service_id})
            assert probes(bed, answer.json["service_id"]) == before


@pytest.mark.parametrize(
    "change",
    [{"host": "10.0.0.2"}, {"port": 81}, {"health_endpoint": "/echo?key=(hidden)"}],
)
async def test_another_target_gets_no_secret_and_only_its_port_is_checked(change):
    async with registry() as bed:
        await write(bed, health_endpoint=PATH)

        answer = await write(bed, **{"health_endpoint": SHOWN} | change)

        assert "only the port is checked" in answer.json["warnings"][0]
        assert probes(bed) == [("tcp", change.get("port", 80), "")]
        assert "key=" not in str(bed.catalog.registration("one"))


async def test_a_token_cannot_borrow_the_secret_of_another_service():
    async with registry(gate=gate_of("shop", "ops")) as bed:
        await write(bed, by("ops"), name="cafe", health_endpoint=PATH)
        await bed.api.request("DELETE", "/deregister/one", headers=by("ops"))

        await write(bed, by("shop"), health_endpoint=SHOWN)

        assert probes(bed) == [("tcp", 80, "")]


async def test_a_sync_can_write_back_its_copy():
    async with registry() as bed:
        for path in (PATH, SHOWN):
            await bed.once(pod(1, service_id="one", health_endpoint=path))

        assert probes(bed) == [("http", 80, PATH)]


@pytest.mark.parametrize(
    ("change", "is_kept"),
    [
        ({}, True),
        ({"service_id": None}, True),
        ({"host": "b"}, False),
        ({"port": 81}, False),
    ],
)
async def test_results_stand_for_their_checks_only_at_the_same_address(change, is_kept):
    checks = [
        {"path": PATH, "headers": {"A": "b"}},
        {"kind": "reported", "ttl_seconds": 9},
    ]
    async with registry() as bed:
        await write(bed, checks=checks)
        before = bed.catalog.registration("one").checks
        (shown,) = (await bed.api.get("/services/shop")).json["instances"]
        shown["checks"].append({"id": "new", "kind": "tcp"})

        answer = (await write(bed, **shown | change)).json

        after = bed.catalog.registration(answer["service_id"]).checks
        assert after == (*(before if is_kept else ()), NamedCheck(id="new", kind="tcp"))
        assert ("checks[0] does not count" in str(answer)) != is_kept


@pytest.mark.parametrize(("path", "exposed"), [(PATH, ["shop"]), ("/health", [])])
async def test_the_doctor_learns_of_a_secret_in_a_lenient_check(path, exposed):
    async with registry() as bed:
        await write(bed, check={"http": f"http://10.0.0.1:90{path}"})

        assert (await bed.api.get("/access/snapshot")).json["exposed"] == exposed


@pytest.mark.parametrize("what", ["service", "check"])
@pytest.mark.parametrize(
    "secret",
    [
        {"HTTP": f"http://me:hunter2@localhost:80{PATH}", "Body": "hunter2"},
        {"HTTP": "http://me:hunter2@localhost:80/up"},
        {"Header": {"Host": ["hunter2"], "X-Key": ["a", "hunter2"]}},
        {"Body": "hunter2", "Method": "POST"},
    ],
)
async def test_consuls_definition_can_be_written_back(what, secret):
    service = {"ID": "one", "Name": "shop", "Address": "10.0.0.1", "Port": 80}
    check = {"HTTP": "http://10.0.0.1:80/up", "Interval": "9s", "Name": "up"}
    async with registry() as bed:
        ask, body = bed.api.request, service | {"Check": check | secret}
        await ask("PUT", "/v1/agent/service/register", body=body)
        (before,) = bed.catalog.registration("one").checks
        shown = (await ask("GET", "/v1/agent/checks")).json[before.id]["Definition"]
        assert "hunter2" not in str(shown)

        shown |= {"Interval": "5s", "Name": "up", "ID": before.id, "ServiceID": "one"}
        body = service | {"Check": shown} if what == "service" else shown
        await ask("PUT", f"/v1/agent/{what}/register", body=body)

        (after,) = bed.catalog.registration("one").checks
        assert after == replace(before, interval_seconds=5.0)


@pytest.mark.parametrize(
    ("client", "path", "kind"),
    [("shop", PATH, "tcp"), ("shop", "/health?full=1", "http"), ("ops", PATH, "http")],
)
async def test_only_a_client_that_may_read_a_secret_can_move_it(client, path, kind):
    node = {"Node": "web", "Address": "127.0.0.1"}
    service = {"Service": {"ID": "one", "Service": "shop", "Port": 80}}
    check = {"HTTP": f"http://127.0.0.1:80{path}", "Interval": "9s", "Name": "up"}
    backup = token_file.entry("backup", {}, admin=False, backup=True)
    entries = ENTRIES[client] % TOKENS[client][1] + backup % token_file.mint()[1]
    async with registry(gate=Gate(token_file.read(entries))) as bed:
        for route, body in (
            ("catalog", node | service),
            ("agent/check", check | {"ServiceID": "one"}),
            ("catalog", node | {"Address": "10.0.0.2"}),
        ):
            answer = await bed.api.request(
                "PUT", f"/v1/{route}/register", body=body, headers=by(client)
            )
            assert answer.status == 200, answer.body

        moved = bed.catalog.registration("one")
        assert moved.host == "10.0.0.2"
        assert moved.checks[0].kind == kind


@pytest.mark.parametrize(
    "stored",
    [
        {"health_endpoint": SHOWN},
        {"checks": (NamedCheck(id="a", path="http://10.0.0.1/?(hidden)"),)},
        {
            "check": Check(
                path=SHOWN, is_lenient=True, other=OtherProbe("http", 9, SHOWN)
            )
        },
    ],
)
async def test_what_an_older_replica_has_stored_is_not_probed(stored):
    async with registry() as bed:
        await bed.api.cases.propose(Register(**SHOP, **stored, at_ms=1, ttl_seconds=30))

        assert {kind for kind, _, _ in probes(bed)} == {"tcp"}
        assert "check_lacks_secret" in await bed.findings()


@pytest.mark.parametrize(
    ("sent", "fits"),
    [
        ("/?projectKey=A&key=%28hidden%29", True),
        ("/?projectKey=(hidden)&key=(hidden)", True),  # 0.4.0 shows it like this.
        ("/?projectKey=B&key=(hidden)", False),
        ("/?projectKey=A&key=d(hidden)", False),
        ("/?projectKey=(hidden)&key=db", False),
    ],
)
def test_only_a_shown_url_stands_for_the_stored_one(sent, fits):
    stored = "/?projectKey=A&key=db"
    assert restored_url(sent, stored) == (stored if fits else sent)


def test_a_folder_may_be_called_hidden():
    assert not has_hidden("/(hidden)/health")


def test_random_checks_keep_their_own_secrets_unless_their_target_changes():
    draw = random.Random(1)
    harmless = [{}, {"interval_seconds": 3.0}, {"host": "a"}, {"port": 80}]
    harmful = [{"host": "b"}, {"port": 81}, {"method": "PUT"}, {"server_name": "b"}]
    harmful += [{"skips_verification": True}, {"path": "/echo"}]
    harmful += [{"headers": (("Host", "b"), ("X-Key", HIDDEN))}]
    for _ in range(100):
        stored, sent, expected = [], [], {}
        for name in map(str, range(draw.randint(1, 16))):
            path, body = draw.choice(["/", f"/?key={name}"]), draw.choice(["", name])
            one = NamedCheck(id=name, path=path, body=body, headers=(("X-Key", name),))
            shown = replace(one, path=redact_url(path), headers=(("X-Key", HIDDEN),))
            change = draw.choice(harmless + harmful)
            stored.append(one)
            sent.append(replace(shown, body=body and HIDDEN, **change))
            expected[name] = replace(one, **change) if change in harmless else None
        draw.shuffle(sent)
        new, old = (RegistrationRequest("s", "a", 80, checks=c) for c in (sent, stored))

        for one in hidden_values.restored(new, [old], lambda _: None).checks:
            is_bare = (one.kind, one.path, one.headers, one.body) == ("tcp", "", (), "")
            assert expected[one.id] == (None if is_bare else one)
