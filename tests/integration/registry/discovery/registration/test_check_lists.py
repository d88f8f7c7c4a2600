"""`checks` in a registration, reports by heartbeat, and the rights of their probes."""

from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest
from aiohttp import ClientSession, UnixConnector

from registry.discovery.registration.registrar import RegistrationDefaults
from registry.model import FROM_ELSEWHERE, NamedCheck, Registration, Status
from registry.state.catalog.rules import SchemaOf
from tests.support.api.crowds import run, serving
from tests.support.api.harness import LOOPBACK, Answer, Harness, running
from tests.support.api.tokens import SHOP, by, gate_of

FINALIZE = "registry upgrade finalize"
REPORTED = {"id": "db", "kind": "reported", "ttl_seconds": 60}
POST = {"id": "deep", "path": "/deep", "method": "POST"}
on_both_paths = pytest.mark.parametrize("plain", [False, True])


async def beat(api: Harness, headers: Any = None, **body: Any) -> Answer:
    return await api.request("POST", "/heartbeat/shop-1", body=body, headers=headers)


def warnings(answer: Answer) -> str:
    assert answer.status == 200, answer.body
    found: Any = answer.json.get("warnings", ())
    return "\n".join(found)


def stored(api: Harness) -> Registration:
    registration = api.cases.machine.catalog.registration("shop-1")
    assert registration is not None
    return registration


async def shown(api: Harness) -> tuple[str, str]:
    listed: Any = (await api.get("/services/shop?status=all")).json["instances"]
    return listed[0]["status"], listed[0]["cause"]


@on_both_paths
async def test_every_field_of_a_check_is_stored(plain: bool) -> None:
    http = {
        "id": "deep", "name": "Deep", "notes": "asks\nthe db", "host": "fd00::7",
        "port": 8443, "path": "/deep?a", "method": "post", "body": "{}",
        "headers": {"A": ["1", "2"], "B": "3"}, "tls": True, "tls_skip_verify": True,
        "tls_server_name": "shop.example", "expected_status": 204,
        "warning_status": 429, "interval_seconds": "5m", "timeout_seconds": 30,
        "failures": 10, "successes": 4, "remove_after_seconds": 5,
    }  # fmt: skip
    # As a serializer writes it.
    tcp = {"Kind": "TCP", "Port": 0, "Path": "", "Tls": True, "Headers": {}, "X": None}

    async with running(plain=plain) as api:
        assert not warnings(await api.register(SHOP | {"checks": [http, tcp]}))
    assert stored(api).checks == (
        NamedCheck(
            id="deep", name="Deep", notes="asks the db", host="fd00::7", port=8443,
            path="https://[fd00::7]:8443/deep?a", method="POST", body="{}",
            headers=(("A", "1"), ("A", "2"), ("B", "3")), skips_verification=True,
            server_name="shop.example", expected_status=204, warning_status=429,
            interval_seconds=300, timeout_seconds=30, failures=10, successes=4,
            remove_after_seconds=5,
        ),
        NamedCheck(id="check-2", kind="tcp", uses_tls=True),
    )  # fmt: skip


@pytest.mark.slow
@pytest.mark.parametrize(
    "checks",
    [
        [{"id": "api", "name": "API", "http": "http://10.0.0.1/", "interval": "10s"}],
        [{"TTL": "30s"}],
        [{"type": "http", "path": "/health", "port": "web"}],
        [{"test": ["CMD", "true"]}],
        [{"kind": "script"}],
        [{"kind": ["http"]}],
        [{"name": "db"}],
        [{"id": "db", "kind": "http", "state": "passing", "output": "200"}],
        [{"TTL": "30s"}] * 100,
        ["db", "disk"],
        {"kind": "tcp"},
        "db",
        True,
    ],
)
@on_both_paths
async def test_list_in_another_form_is_ignored_with_a_warning(
    plain: bool, checks: object
) -> None:
    async with running(plain=plain) as api:
        assert "does not count" in warnings(
            await api.register(SHOP | {"checks": checks})
        )
        assert stored(api).checks == ()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("wrong", "field"),
    [
        ({"kind": "tcp", "intervall_seconds": 5}, "intervall_seconds"),
        ({"kind": "tpc"}, "kind"),
        ({"name": "db"}, "kind"),
        ({"kind": "tcp", "port": 1, "Port": 2}, "Port"),
        ({"kind": "tcp", "interval_seconds": -1}, "interval_seconds"),
        ({"kind": "tcp", "host": "a/b"}, "host"),
        ({"path": "health"}, "path"),
        ({"path": "http://elsewhere/"}, "path"),
        ({"path": "http://10.0.0.1/", "tls": True}, "path"),
        ({"path": "/", "method": "CONNECT"}, "method"),
        ({"path": "/", "headers": {"A": "1\r\nB: 2"}}, "headers"),
        ({"path": "/", "headers": {"Content-Length": "1"}}, "headers"),
        (REPORTED, "id"),
    ],
)
@on_both_paths
async def test_only_the_check_with_a_mistake_is_left_out(
    plain: bool, wrong: object, field: str
) -> None:
    async with running(plain=plain) as api:
        answer = await api.register(
            SHOP | {"checks": [REPORTED, wrong, {"kind": "tcp"}]}
        )

        assert f"checks[1] does not count: checks[1].{field} " in warnings(answer)
        assert [check.id for check in stored(api).checks] == ["db", "check-3"]


@pytest.mark.parametrize(
    ("checks", "kept"),
    [([{"kind": "tcp"}] * 17, 16), ([{"path": "/", "body": "x" * 9000}] * 2, 1)],
)
async def test_checks_within_the_limits_count(checks: object, kept: int) -> None:
    async with running() as api:
        answer = await api.register(SHOP | {"checks": checks})

        assert warnings(answer).startswith(f"checks[{kept}")
        assert len(stored(api).checks) == kept


@pytest.mark.slow
@pytest.mark.parametrize("is_corrected", [True, False])
@pytest.mark.parametrize(
    ("fields", "named"),
    [
        ({"checks": [REPORTED, {"kind": "tcp", "prot": 1}]}, "checks[1].prot"),
        ({"checks": REPORTED}, "no list"),
        ({"checkss": [REPORTED]}, "checkss is unknown"),
    ],
)
async def test_doctor_names_a_check_while_it_is_left_out(
    fields: dict[str, object], named: str, is_corrected: bool
) -> None:
    async with serving() as api:
        await api.register(SHOP | fields)
        await beat(api)
        result = await run(api, "doctor")
        assert (named in result.output, result.exit_code) == (True, 0), result.output
        assert "(instance shop-1: " in result.output

        if is_corrected:
            await api.register(SHOP | {"checks": [REPORTED]})
        else:
            await api.request("DELETE", "/deregister/shop-1")
        assert named not in (await run(api, "doctor")).output


@on_both_paths
async def test_numbers_beyond_their_limits_are_cut_with_a_warning(plain: bool) -> None:
    sent = {"interval_seconds": 0.01, "timeout_seconds": "10m", "failures": 5000}
    limits = {"interval_seconds": 0.1, "timeout_seconds": 300, "failures": 1000}
    async with running(plain=plain) as api:
        said = warnings(
            await api.register(SHOP | {"checks": [{"kind": "tcp", **sent}]})
        )

        for name, limit in limits.items():
            assert f"checks[0].{name} was changed to its limit of {limit}" in said
            assert getattr(stored(api).checks[0], name) == limit


@on_both_paths
async def test_field_of_another_kind_is_named_in_a_warning(plain: bool) -> None:
    async with running(plain=plain) as api:
        answer = await api.register(
            SHOP | {"checks": [{"kind": "tcp", "ttl_seconds": 5}]}
        )

        assert "checks[0].ttl_seconds does not count" in warnings(answer)
        assert stored(api).checks[0].ttl_seconds == 0


@on_both_paths
async def test_new_fields_wait_for_the_finalize(plain: bool) -> None:
    async with running(plain=plain, schema=SchemaOf.separate_instances - 1) as api:
        wrong = [{"kind": "tcp", "failures": -1}]
        for fields in (
            {"checks": [REPORTED]},
            {"checks": wrong},
            {"separate": True},
            {"exclusive": False},
        ):
            assert FINALIZE in warnings(await api.register(SHOP | fields))
            assert stored(api).checks == ()

        assert FINALIZE in warnings(await beat(api, check="db", status="warning"))
        assert (await shown(api))[0] == "healthy"
        assert FINALIZE in warnings(await beat(api, check="db", status="unhealthy"))
        assert (await shown(api))[0] == "unhealthy"


@on_both_paths
async def test_heartbeat_reports_one_check(plain: bool) -> None:
    async with running(plain=plain) as api:
        await api.register(
            SHOP | {"checks": [REPORTED, {"id": "disk", "kind": "reported"}]}
        )
        assert (await shown(api))[0] == "healthy"

        assert not warnings(
            await beat(api, check="db", status="unhealthy", note="full")
        )
        await beat(api, check="disk", status="healthy")
        await beat(api, status="healthy")
        assert await shown(api) == ("unhealthy", "check_failed: db: full")

        await beat(api, check="db", status="warning", note="slow")
        assert await shown(api) == ("healthy", "warning: db: slow")
        await beat(api, check="db", status="failing")
        assert (await shown(api))[0] == "unhealthy"


@on_both_paths
async def test_report_that_names_no_reported_check_is_warned_of(plain: bool) -> None:
    async with running(plain=plain) as api:
        await api.register(SHOP | {"checks": [REPORTED, POST]})

        assert "needs a status" in warnings(await beat(api, check="db"))
        assert "must be the id" in warnings(await beat(api, check=7))
        answer = await beat(api, check="deep", status="unhealthy")
        assert "counts for the whole instance" in warnings(answer)
        assert (await shown(api))[0] == "unhealthy"


@pytest.mark.parametrize("by_setting", [False, True])
@pytest.mark.parametrize("separate", [False, True])
async def test_starting_instance_waits_for_its_checks(
    by_setting: bool, separate: bool
) -> None:
    first = Status.STARTING if by_setting else Status.HEALTHY
    fields = {"separate": separate, "initialStatus": None if by_setting else "starting"}
    async with running(
        settings=RegistrationDefaults(300.0, initial_status=first)
    ) as api:
        assert not warnings(await api.register(SHOP | {"checks": [REPORTED]} | fields))
        assert await shown(api) == ("starting", "waiting: db: no report yet")
        await beat(api, check="db", status="healthy")
        assert (await shown(api))[0] == "healthy"

        await api.register(SHOP | {"port": 81, "checks": [POST]} | fields)
        assert (await shown(api))[0] == "starting"


@pytest.mark.slow
@pytest.mark.parametrize("through", ["", "X-Forwarded-For", "via", "X-Registry-Probe"])
@pytest.mark.parametrize(
    "fields",
    [
        {"health_endpoint": "/health"},
        {"check": {"kind": "http"}},
        {"checks": [POST]},
    ],
)
@on_both_paths
async def test_client_behind_a_proxy_gets_no_rights_of_this_machine(
    plain: bool, through: str, fields: dict[str, object]
) -> None:
    async with running(plain=plain) as api:
        # The fast path remembers the head of a request for the next one.
        for port in (80, 81):
            await api.register(
                SHOP | {"port": port} | fields, {through: LOOPBACK} if through else None
            )

            assert stored(api).origin == ("" if through else LOOPBACK)
            for check in stored(api).checks:
                assert (FROM_ELSEWHERE in check.headers) is bool(through)


@pytest.mark.parametrize("fields", [{}, {"check": "tcp"}, {"checks": [REPORTED]}])
@on_both_paths
async def test_origin_is_kept_only_for_http_checks(
    plain: bool, fields: dict[str, object]
) -> None:
    async with running(plain=plain) as api:
        await api.register(SHOP | fields)

        assert not stored(api).origin


async def test_token_reports_only_for_its_own_service() -> None:
    settings = RegistrationDefaults(300.0, exclusive=True)
    async with running(gate=gate_of("shop", "guest"), settings=settings) as api:
        headers = by("shop") | {"Via": "proxy"}
        answer = await api.register(
            SHOP | {"checks": [REPORTED, POST], "exclusive": True}, headers
        )

        assert "right to register every service" in warnings(answer)
        assert FROM_ELSEWHERE in stored(api).checks[1].headers
        assert (await beat(api, by("guest"), check="db", status="down")).status == 403
        assert not warnings(await beat(api, by("shop"), check="db", status="down"))


@pytest.mark.parametrize(
    ("fields", "warning"),
    [
        ({"ttl_seconds": 15, "check": {"kind": "tcp"}}, "ttl_seconds 15 counts as 103"),
        ({"ttl_seconds": 15, "checks": [POST]}, "ttl_seconds 15 counts as 103"),
        ({"check": {"test": "x", "interval": "5m"}}, "_seconds 300 counts as 75"),
        (
            {"ttl_seconds": 8, "check": {"test": "x", "timeout": 5}},
            "check.timeout_seconds 5 counts as 2",
        ),
        ({"check": {"kind": "tcp", "expected_status": 200}}, "expected_status does"),
        ({"exclusive": True}, "registration.exclusive_address"),
        ({"separate": "by id"}, "separate must be true or false"),
    ],
)
@on_both_paths
async def test_what_is_not_obeyed_is_named_in_a_warning(
    plain: bool, fields: dict[str, object], warning: str
) -> None:
    async with running(plain=plain) as api:
        assert warning in warnings(await api.register(SHOP | fields))


@pytest.mark.parametrize(
    "fields",
    [
        {"check": {"interval_seconds": 3600}},
        {"ttl_seconds": 0, "check": {"interval_seconds": 3600}},
        {"ttl_seconds": 15, "check": {"interval_seconds": 1, "timeout_seconds": 2}},
        {"ttl_seconds": 15, "checks": [REPORTED]},
        {"checks": [], "separate": False, "exclusive": False},
    ],
)
@on_both_paths
async def test_what_is_obeyed_causes_no_warning(
    plain: bool, fields: dict[str, object]
) -> None:
    async with running(plain=plain) as api:
        assert not warnings(await api.register(SHOP | fields))


@on_both_paths
async def test_client_of_the_unix_socket_is_local_but_has_no_address(
    plain: bool,
) -> None:
    with TemporaryDirectory() as folder:
        path = Path(folder) / "admin.sock"
        async with (
            running(plain=plain, admin_socket=path) as api,
            ClientSession(connector=UnixConnector(str(path))) as session,
            session.post("http://x/register", json=SHOP | {"checks": [POST]}) as answer,
        ):
            assert answer.status == 200
            assert (stored(api).origin, stored(api).checks[0].headers) == ("", ())
