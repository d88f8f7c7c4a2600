"""Tokens permit the same writes as in our own API."""

import pytest
from structlog.testing import capture_logs

from registry.discovery.registration.registrar import RegistrationDefaults
from registry.http.access import token_file
from registry.http.access.gate import Gate
from registry.http.access.grants import Permission
from tests.integration.registry.protocols.consul.writing.machines import (
    TTL,
    A,
    consul_api,
)
from tests.support.api.tokens import ENTRIES, TOKENS, by, gate_of

pytestmark = [
    pytest.mark.usefixtures("both_schemas"),
    pytest.mark.usefixtures("token_kind"),
]

SHOP, OPS = by("shop"), by("ops")


def writes(name: str) -> list[tuple[str, object]]:
    """Return one of each, in an order in which all can succeed."""
    service = {"Name": name, "Check": TTL}
    on_node = {"Node": "n", "Address": A, "Service": {"Service": name, "Port": 1}}
    status = {"Node": A, "Check": {"Name": "more", "ServiceID": name}}
    return [
        ("agent/service/register", service),
        *[(f"agent/check/{verb}/service:{name}", None) for verb in ("pass", "fail")],
        (f"agent/check/update/service:{name}", {"Status": "warning"}),
        (f"agent/service/maintenance/{name}?enable=true", None),
        ("agent/check/register", {"Name": "added", "ServiceID": name, **TTL}),
        ("catalog/register", status),
        (f"agent/check/deregister/service:{name}", None),
        (f"agent/service/deregister/{name}", None),
        ("catalog/register", on_node),
        ("catalog/deregister", {"Node": "n", "ServiceID": name}),
        ("catalog/register", on_node),
        ("catalog/deregister", {"Node": "n"}),
    ]


@pytest.mark.slow
async def test_each_write_needs_the_right_for_its_service() -> None:
    async with consul_api(gate=gate_of("shop", "guest", "ops")) as consul:
        for path, body in writes("billing"):
            index = consul.catalog.index
            for headers in ({}, by("guest")):
                answer = await consul.put(path, body, headers=headers)
                assert (path, answer.status) == (path, 403)
            # For a token of other services, the registration is not there.
            answer = await consul.put(path, body, headers=SHOP)
            nothing_found = 200 if path == "catalog/deregister" else 404
            expected = 403 if b"for billing:" in answer.body else nothing_found
            assert (path, answer.status) == (path, expected)
            assert consul.catalog.index == index
            await consul.ok(path, body, headers=OPS)
        for path, body in writes("shop"):
            await consul.ok(path, body, headers=SHOP)


async def test_a_token_ends_no_other_service_by_id_address_or_node() -> None:
    gate, exclusive = (
        gate_of("shop", "ops"),
        RegistrationDefaults(300.0, exclusive=True),
    )
    async with consul_api(gate=gate, settings=exclusive) as consul:
        await consul.register(headers=OPS, Name="billing")
        await consul.register(headers=SHOP, Name="shop")
        for path, body in (
            ("agent/service/register", {"ID": "billing", "Name": "shop"}),
            ("catalog/deregister", {"Node": A}),
        ):
            await consul.ok(path, body, headers=SHOP)

        assert consul.catalog.names() == ("billing",)


async def test_registrations_are_audited_and_reports_are_not() -> None:
    async with consul_api(gate=gate_of("shop")) as consul:
        with capture_logs() as lines:
            await consul.register(headers=SHOP, Name="shop", ID="s/1", Check=TTL)
            await consul.ok("agent/check/pass/service:s/1", headers=SHOP)

        (line,) = (line for line in lines if line["event"] == "Audit")
        assert (line["who"], line["of_name"]) == ("shop", "shop")
        assert line["of_service_id"] == "s/1"


async def test_no_answer_names_a_service_that_the_token_may_not_discover() -> None:
    rights = {Permission.REGISTER: ["shop"], Permission.DISCOVER: ["cafe"]}
    narrow = token_file.entry("shop", rights, admin=False) % TOKENS["shop"][1]
    gate = Gate(token_file.read(narrow + ENTRIES["ops"] % TOKENS["ops"][1]))
    check = {"Name": "more", "ServiceID": "b", **TTL}
    async with consul_api(gate=gate) as consul:
        await consul.register(headers=OPS, Name="billing", ID="b", Check=TTL)
        await consul.register(headers=OPS, Name="cafe")
        for path, body in (
            ("agent/service/deregister/b", None),
            ("agent/service/maintenance/b?enable=true", None),
            ("agent/check/register", check),
            ("agent/check/pass/service:b", None),
            ("agent/check/deregister/service:b", None),
            ("catalog/register", {"Node": A, "Check": check}),
            ("catalog/deregister", {"Node": A, "ServiceID": "b"}),
            ("catalog/deregister", {"Node": A}),
            ("agent/service/register", {"ID": "b", "Name": "shop"}),
        ):
            answer = await consul.put(path, body, headers=SHOP)
            assert "billing" not in f"{answer.body!r} {answer.headers}", path

        assert consul.catalog.names() == ("billing", "cafe", "shop")
