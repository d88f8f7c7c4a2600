"""A replica with little memory refuses keys before they could end it."""

from registry.state.keys.limits import MAX_VALUE_BYTES, MIB
from tests.support.api.consul import running_consul


async def test_the_store_is_full_at_its_share_of_the_limits() -> None:
    async with running_consul() as api:
        api.context.keys.room_pct = 1
        value = bytes(MAX_VALUE_BYTES)

        answers = [
            await api.request("PUT", f"/v1/kv/{n}", raw=value) for n in range(12)
        ]

        # The eleventh fills the reserve.
        assert [answer.status for answer in answers] == [200] * 11 + [507]
        assert b"give the replicas more memory" in answers[-1].body
        usage = (await api.get("/cluster")).json["key_store"]
        assert (usage["max_keys"], usage["max_size_bytes"] // MIB) == (5_000, 5)
        assert (await api.request("DELETE", "/v1/kv/0")).body == b"true"
