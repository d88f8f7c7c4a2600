"""Keys that are no fields of Consul, and requests that belong to an agent."""

from tests.integration.registry.protocols.consul.writing.machines import TTL, consul_api

REGISTER, ADD_CHECK = "agent/service/register", "agent/check/register"
WEB = {"Name": "web"}
ENTRY = {"Node": "n", "Service": {"Service": "web"}}

# A path, a body, the key that is refused, and the field that is suggested.
TYPOS: list[tuple[str, object, str, str]] = [
    (REGISTER, {"Nmae": "web"}, "Nmae", "Name"),
    (REGISTER, {**WEB, "Adress": "10.0.0.1"}, "Adress", "Address"),
    (REGISTER, {**WEB, "Prot": 80}, "Prot", "Port"),
    (REGISTER, {**WEB, "Chek": TTL}, "Chek", "Check"),
    (REGISTER, {**WEB, "Weights": {"pasing": 2}}, "Weights.pasing", "Passing"),
    (REGISTER, {**WEB, "Checks": [{**TTL, "Staus": "x"}]}, "Checks[0].Staus", "Status"),
    (ADD_CHECK, {"Name": "c", "ServiceID": "web", "Timout": 1}, "Timout", "Timeout"),
    ("agent/check/update/c", {"Status": "passing", "Ouput": "x"}, "Ouput", "Output"),
    ("catalog/register", {**ENTRY, "Adress": "10.0.0.1"}, "Adress", "Address"),
    ("catalog/register", {**ENTRY, "Service": {"Prot": 1}}, "Service.Prot", "Port"),
    ("catalog/register", {**ENTRY, "Check": {"Nots": "x"}}, "Check.Nots", "Notes"),
    ("catalog/deregister", {"Node": "n", "ServceID": "web"}, "ServceID", "ServiceID"),
]


async def test_a_mistyped_key_is_refused_with_the_likely_field() -> None:
    async with consul_api() as consul:
        for path, body, key, likely in TYPOS:
            answer = await consul.put(path, body)

            text = f"{key} is an unknown field: did you mean {likely}?"
            assert (answer.status, answer.body.decode()) == (400, text)
        assert consul.api.consensus.proposed == []


async def test_another_unknown_key_is_ignored_with_a_warning() -> None:
    async with consul_api() as consul:
        answer = await consul.ok("catalog/register", {**ENTRY, "Owner": "me"})

        assert answer.body == b"true"
        (warning,) = await consul.warnings()
        assert warning.endswith("Owner is an unknown field, so it has no effect")


async def test_fields_of_consul_that_have_no_effect_here_are_no_typos() -> None:
    check = {**TTL, "failures_before_warning": 2, "H2PingUseTLS": True, "Shell": "sh"}
    service = {**WEB, "SocketPath": "/s", "Namespace": "default", "token": "t"}
    async with consul_api() as consul:
        answer = await consul.ok(REGISTER, {**service, "Check": check})
        assert answer.headers["X-Registry-Warning"] == (
            "not stored, and without effect here: SocketPath, token,"
            " Check.failures_before_warning, Check.H2PingUseTLS, Check.Shell"
        )

        (read,) = (await consul.api.get("/v1/health/service/web")).json
        node = read["Node"] | {"SkipNodeUpdate": True, "WriteRequest": {"Token": ""}}
        answer = await consul.ok("catalog/register", read | node)
        assert "X-Registry-Warning" not in answer.headers


async def test_a_definition_file_is_told_from_a_request() -> None:
    async with consul_api() as consul:
        for body in ({"service": WEB}, {"services": [WEB]}):
            answer = await consul.put(REGISTER, body)

            assert answer.status == 400
            assert b"inner object by itself, or use `consul services" in answer.body
        assert b"inner object" in (await consul.put(ADD_CHECK, {"check": TTL})).body
