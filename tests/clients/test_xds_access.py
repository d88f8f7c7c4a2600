"""Envoy and gRPC programs with tokens and TLS."""

from dataclasses import replace
from pathlib import Path

import pytest

from bench.launchers.waiting import wait_until
from registry.http.access import token_file
from registry.http.access.grants import Permission
from tests.clients.xds_callers import FAILED, Envoy, envoy_config, reporting_config
from tests.clients.xds_site import CALLS, SERVICES, XdsSite
from tests.support.api.key_tokens import entry

pytestmark = [pytest.mark.clients, pytest.mark.gate]


def test_callers_get_what_their_token_permits(tmp_path: Path) -> None:
    file, tokens = tmp_path / "tokens.toml", {}
    with file.open("w") as entries:
        for name, services in (("admin", []), ("all", ["*"]), ("some", SERVICES)):
            tokens[name], digest = token_file.mint()
            rights = {Permission.DISCOVER: services} if services else {}
            entries.write(token_file.entry(name, rights, admin=not services) % digest)

    with XdsSite(tmp_path) as site:
        site.start(file, tokens["admin"])
        site.add("first")
        site.add("hidden", "-secret")
        site.start_callers(tokens["all"], "all-")
        site.start_callers(tokens["some"], "some-", own_routes=True)
        site.expect("first")
        site.add("second")
        site.expect("first", "second")
        for envoy in site.envoys:
            may_see = envoy.name.startswith("all-")
            assert ("web-secret" in envoy.admin("/config_dump")) == may_see
            expected = {"hidden"} if may_see else {"first", "second"}
            assert envoy.call({"Host": "web-secret"}) in expected
        site.expect_no_rejection()

        def callers(service: str, field: str = "callers") -> set[str]:
            found = site.ask("GET", f"/services/{service}/callers")[field]
            return {each["name"] for each in found}

        programs = {each.name for each in site.callers if not isinstance(each, Envoy)}
        wait_until(lambda: callers("shop") == programs, "gRPC's programs as callers")
        assert callers("web", "fetch_everything") == {"gateway"}
        assert not callers("web")

        strangers = site.start_callers(token_file.mint()[0], "unknown-")
        site.until(
            lambda each: (
                each.count("cds.update_failure") > 0
                if isinstance(each, Envoy)
                else each.call({}) == FAILED and "token" in each.last_failure
            ),
            "tell of the refusal",
            strangers,
        )
        for stranger in strangers:
            if isinstance(stranger, Envoy):
                assert "web" not in stranger.admin("/clusters")


def test_envoy_with_a_revoked_token_keeps_its_endpoints(tmp_path: Path) -> None:
    file, admin = tmp_path / "tokens.toml", entry("ops", admin=True)
    file.write_text(admin + entry("edge", discover=["*"]))

    with XdsSite(tmp_path) as site:
        site.start(file, "ops")
        site.add("first")
        registry = replace(site.registry, token="edge")
        for transport in ("rest", "ads"):
            site.envoy(transport, envoy_config(transport, registry))
        site.envoy("delta", reporting_config(registry))
        site.expect("first")
        failures = {each: each.count("cds.update_failure") for each in site.envoys}

        file.write_text(admin)

        site.until(
            lambda each: each.count("cds.update_failure") > failures[each] + 1,
            "try again",
            site.envoys,
        )
        for envoy in site.envoys:
            assert envoy.calls(CALLS) == {"first": CALLS}
            assert envoy.admin("/ready").strip() == "LIVE"
        wait_until(lambda: site.ask("GET", "/refusals/tokens")["tokens"], "a refusal")
        assert site.ask("GET", "/refusals/tokens")["tokens"][0]["name"] == "edge"
