"""Envoy and gRPC programs with tokens and TLS."""

from pathlib import Path

import pytest

from bench.launchers.waiting import wait_until
from registry.http.access import token_file
from registry.http.access.grants import Right
from tests.clients.xds_callers import FAILED, Envoy
from tests.clients.xds_site import SERVICES, XdsSite

pytestmark = [pytest.mark.clients, pytest.mark.gate]


def test_callers_get_what_their_token_permits(tmp_path: Path) -> None:
    file, tokens = tmp_path / "tokens.toml", {}
    with file.open("w") as entries:
        for name, services in (("admin", []), ("all", ["*"]), ("some", SERVICES)):
            tokens[name], digest = token_file.mint()
            rights = {Right.DISCOVER: services} if services else {}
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
