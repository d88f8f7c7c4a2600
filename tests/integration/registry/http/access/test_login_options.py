"""What a replica tells the console and `registry login`, and what it signs."""

from bench.launchers.issuer import CLUSTER, SHOP, URL, trusting
from registry.console.files import POLICY
from registry.http.access import token_file
from registry.state.catalog.limits import MAX_REASON_LENGTH
from tests.support.api.crowds import serving
from tests.support.api.tokens import bearer

TOKEN, DIGEST = token_file.mint()
OPS = token_file.entry("ops", {}, admin=True, backup=True) % DIGEST
COMPANY = f"""
[[issuer]]
name = "company"
url = "{URL}/realm"
client_id = "a b"
scopes = "groups openid"
token_url = "https://tokens.invalid:8443/token"
"""
TEAM = {"name": "team", "issuer": "company", "group": "shop", "register": "shop"}


def person(name="ann"):
    claims = {"iss": f"{URL}/realm", "aud": "a b", "sub": "1", "groups": "shop"}
    return bearer(CLUSTER.token(**claims, preferred_username=name))


async def test_only_an_issuer_for_people_is_offered_and_may_be_called():
    async with serving(gate=trusting(OPS + SHOP)) as api:
        assert (await api.get("/access/login")).json["issuers"] == []
        assert (await api.get("/")).headers["Content-Security-Policy"] == POLICY

        api.context.gate.renew(token_file.read(OPS + SHOP + COMPANY))

        (offered,) = (await api.get("/access/login")).json["issuers"]
        assert (offered["client_id"], offered["scope"]) == ("a b", "openid groups")
        assert offered["discovery_url"].endswith("configuration?client_id=a+b")
        sources = f"connect-src 'self' {URL} https://tokens.invalid:8443;"
        policy = (await api.get("/")).headers["Content-Security-Policy"]
        assert policy == POLICY.replace("connect-src 'self';", sources)


async def test_opening_the_login_page_is_no_refusal_but_a_wrong_token_is():
    page = {"X-Registry-Page": "1"}
    async with serving(gate=trusting(OPS)) as api:
        assert (await api.get("/access", page)).status == 401
        await api.get("/access", page | bearer("wrong"))
        await api.get("/cluster", page)

        found = [one.fields for one in api.context.audit.find(["refusal"], None, 0)]
        assert sorted((one["request"], one["result"]) for one in found) == [
            ("GET /access", "unknown_token"),
            ("GET /cluster", "token_required"),
        ]


async def test_the_cluster_stores_a_group_only_after_the_upgrade():
    async with serving(gate=trusting(OPS + COMPANY), schema=14) as api:
        answer = await api.request("POST", "/tokens", body=TEAM, headers=bearer(TOKEN))

        assert "upgrade finalize" in answer.json["detail"]


async def test_a_group_in_the_cluster_works_until_it_is_removed():
    async with serving(gate=trusting(OPS + COMPANY)) as api:
        for name in ("team", "twin"):
            body = TEAM | {"name": name}
            made = await api.request(
                "POST", "/tokens", body=body, headers=bearer(TOKEN)
            )
            assert made.json["tokens"][0]["group"] == ["shop"]
        assert (await api.get("/access", person())).json["register"] == ["shop"]

        first = await api.request("DELETE", "/tokens/team", headers=bearer(TOKEN))
        assert first.json["also_admitted_as"] == ["twin"]
        await api.request("DELETE", "/tokens/twin", headers=bearer(TOKEN))
        assert (await api.get("/access", person())).status == 401


async def test_the_history_names_the_person_behind_an_order():
    admins = '[[token]]\nname = "a"\nissuer = "company"\ngroup = "shop"\nadmin = true\n'
    shop = {"name": "shop", "service_id": "one", "host": "10.0.0.1", "port": 80}
    async with serving(gate=trusting(COMPANY + admins)) as api:
        await api.request("POST", "/register", body=shop, headers=person())
        for name, method, path, reason in (
            ("ann", "POST", "/breakers/shop/one/force-open", "slow"),
            ("bob", "PUT", "/machines/10.0.0.1/maintenance", ""),
            ("eve", "POST", "/instances/one/drain", "x" * MAX_REASON_LENGTH),
        ):
            body = {"reason": reason}
            done = await api.request(method, path, body=body, headers=person(name))
            assert done.status == 200

            history = await api.get("/services/shop/history", person())
            assert f"by company~{name}" in history.body.decode()
            assert reason in history.body.decode()
