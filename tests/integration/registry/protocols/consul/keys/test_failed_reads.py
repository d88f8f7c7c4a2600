"""What a client can do after a read of keys has failed."""

import pytest

from tests.support.api.consul import running_consul


@pytest.mark.realtime
async def test_a_watch_from_the_index_of_a_failure_finds_the_keys() -> None:
    async with running_consul(request_deadline_s=0.05) as api:
        await api.request("PUT", "/v1/kv/config/shop/colour", raw=b"red")
        api.consensus.has_leader = False
        failure = await api.get("/v1/kv/config/shop/?recurse")
        assert failure.status == 500
        api.consensus.has_leader = True

        index = failure.headers["X-Consul-Index"]
        answer = await api.get(f"/v1/kv/config/shop/?recurse&index={index}")

        assert answer.status == 200
        assert answer.headers["X-Consul-Index"] != index
