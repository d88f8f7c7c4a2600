"""How long a read waits at a replica that hears no leader."""

import pytest

from registry.http.context import PARTITIONED_WAIT_S
from tests.support.api.consul import running_consul

DEADLINE_S = 100.0


@pytest.mark.parametrize(
    ("silent_s", "wait_s"), [(99.0, DEADLINE_S), (101.0, PARTITIONED_WAIT_S)]
)
async def test_read_waits_less_once_the_leader_was_silent_for_a_whole_deadline(
    silent_s: float, wait_s: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running_consul(request_deadline_s=DEADLINE_S) as api:
        clock, deadlines_s = api.context.clock, []

        async def barrier(*, deadline_s: float) -> None:
            deadlines_s.append(deadline_s)

        api.consensus.silent_leader(silent_s)
        monkeypatch.setattr(api.consensus, "barrier", barrier)
        before_s = clock.now_s()
        await api.get("/v1/kv/lock?consistent")

        assert before_s <= deadlines_s[0] - wait_s <= clock.now_s()
