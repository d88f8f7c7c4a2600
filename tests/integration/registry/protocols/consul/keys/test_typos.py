"""A mistyped condition or term is refused, and never dropped from a success."""

import pytest

from tests.support.api.consul import running_consul


@pytest.mark.parametrize(
    ("method", "query", "meant"),
    [
        ("PUT", "aquire=x", b"acquire"),
        ("PUT", "CAS=0", b"cas"),
        ("PUT", "relase=x", b"release"),
        ("DELETE", "recursive", b"recurse"),
    ],
)
async def test_a_write_with_a_mistyped_option_changes_nothing(
    method: str, query: str, meant: bytes
) -> None:
    async with running_consul() as api:
        usual = "dc=dc1&token=&stale&cached&consistent&wait=1s&index=1&relay-factor=1"
        assert (await api.request("PUT", f"/v1/kv/a?{usual}", raw=b"1")).body == b"true"

        answer = await api.request(method, f"/v1/kv/a?{query}", raw=b"2")

        assert (answer.status, b"did you mean " + meant in answer.body) == (400, True)
        assert (await api.get("/v1/kv/a?raw")).body == b"1"


@pytest.mark.parametrize("body", [{"Behaviour": "delete"}, {"Check": ["service:web"]}])
async def test_a_session_with_a_mistyped_field_is_refused(body: dict) -> None:
    async with running_consul() as api:
        answer = await api.request("PUT", "/v1/session/create", body=body)

        assert (answer.status, b"did you mean" in answer.body) == (400, True)
        assert (await api.get("/v1/session/list")).body == b"[]"
