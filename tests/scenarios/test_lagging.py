"""A ready replica falls behind while its leader's messages arrive. A leads."""

from collections import deque

import msgspec

from cluster.describe import describe
from cluster.raft import nearness, wire
from cluster.status import LAGGING, ClusterView
from tests.scenarios.support_stage import Stage

STEP_S = 0.25


class SlowLinks:
    """Runs a stage on which the frames from A to some followers take long."""

    def __init__(self, stage: Stage) -> None:
        self.stage = stage
        self.delays_s = dict.fromkeys("abc", 0.0)
        # Replicas that tell their condition as version 0.3.0 does.
        self.older = ""
        # What any replica has reported so far.
        self.codes: set[str] = set()
        self._under_way: dict[str, deque[tuple[float, bytes]]] = {
            name: deque() for name in "abc"
        }

    @classmethod
    async def open(cls) -> SlowLinks:
        stage = await Stage.open("abc")
        stage.elect("a", "b", "c")
        stage.run()
        links = cls(stage)
        links.run(2.0)
        return links

    def view(self, name: str) -> ClusterView:
        return describe(self.stage[name].node, stopping=False)

    def run(self, seconds: float, *, writes: bool = True, grows: str = "") -> None:
        """The delays to the replicas in ``grows`` rise by half of the time."""
        stage = self.stage
        for _ in range(round(seconds / STEP_S)):
            stage.clock.advance(STEP_S)
            for name in grows:
                self.delays_s[name] += STEP_S / 2
            if writes:
                stage["a"].propose(b"x")
            for actor in stage.actors.values():
                actor.node.nearness.tick(stage.clock.now_s())
                actor.node.gateway.tick(stage.clock.now_s())
            for _ in range(3):
                self._exchange()
            self.codes.update(*(self.view(name).degraded for name in "abc"))

    def _exchange(self) -> None:
        stage, now_s = self.stage, self.stage.clock.now_s()
        for actor in stage.actors.values():
            actor.tick()
            actor.sync()
        for (source, target), queue in list(stage.wires.queues.items()):
            frames = [self._as_sent(source, frame) for frame in queue]
            queue.clear()
            if source == "a":
                late = self._under_way[target]
                late.extend((now_s, frame) for frame in frames)
                frames = []
                while late and late[0][0] + self.delays_s[target] <= now_s:
                    frames.append(late.popleft()[1])
            for frame in frames:
                stage[target].receive(source, frame)

    def _as_sent(self, source: str, frame: bytes) -> bytes:
        incarnation, message = wire.decode(frame)
        if source not in self.older or type(message) is not wire.Condition:
            return frame
        fields = [19, message.version, message.sync_p99_us, message.degraded]
        return incarnation + msgspec.msgpack.encode(fields)


async def test_a_replica_knows_how_far_it_is_behind_until_it_is_near_again() -> None:
    links = await SlowLinks.open()
    links.run(15.0, grows="c")
    late = links.view("c")
    assert late.contact_age_s is not None
    assert late.contact_age_s < 1.0
    assert 7.0 <= late.age_s <= 8.0
    assert (late.degraded, late.lags_behind_majority) == ((), False)

    links.run(25.0, grows="c")
    lagging = links.view("c")
    assert 19.5 <= lagging.age_s <= 20.5
    assert (lagging.degraded, lagging.lags_behind_majority) == ((LAGGING,), True)
    assert links.view("b").lag_s == links.view("a").lag_s == 0.0

    links.delays_s["c"] = 5.0
    links.run(2.0)
    assert links.view("c").lags_behind_majority  # It does not flap around the limit.

    links.delays_s["c"] = 0.0
    links.run(1.0)
    assert (links.view("c").lag_s, links.view("c").degraded) == (0.0, ())
    assert links.stage["c"].reports[-2:] == [
        "this replica lags behind the leader",
        "this replica is near the leader again",
    ]


async def test_followers_that_both_lag_have_no_majority_to_give_way_to() -> None:
    links = await SlowLinks.open()
    links.run(30.0, grows="bc")

    for name in "bc":
        assert links.view(name).degraded == (LAGGING,)
        assert not links.view(name).lags_behind_majority


async def test_a_lagging_replica_stops_giving_way_when_the_majority_is_gone() -> None:
    links = await SlowLinks.open()
    links.run(30.0, grows="c")
    assert links.view("c").lags_behind_majority

    links.stage.isolate("b")

    assert not links.view("c").lags_behind_majority


async def test_an_idle_cluster_and_a_short_delay_are_no_lag() -> None:
    links = await SlowLinks.open()
    links.run(30.0, writes=False)
    assert links.view("c").age_s < 1.0
    links.run(16.0, grows="c")
    links.delays_s["c"] = 0.0
    links.run(15.0)

    assert LAGGING not in links.codes


async def test_a_replica_without_a_leader_does_not_lag_nor_when_it_returns() -> None:
    links = await SlowLinks.open()
    links.stage.cut("a", "c")
    links.run(30.0)
    assert links.view("c").degraded == ("leader_silent",)

    links.stage.link("a", "c")
    links.run(5.0)

    assert links.view("c").age_s < 1.0
    assert LAGGING not in links.codes


async def test_an_older_version_counts_for_the_majority_only_as_leader() -> None:
    links = await SlowLinks.open()
    links.older = "a"
    links.run(30.0, grows="c")
    assert links.view("c").lags_behind_majority

    links.older = "ab"
    links.run(2.0)

    assert links.view("c").degraded == (LAGGING,)
    assert not links.view("c").lags_behind_majority


async def test_an_answer_to_a_former_process_does_not_count() -> None:
    stage = (await SlowLinks.open()).stage
    stage["c"].node.nearness.tick(stage.clock.now_s() + STEP_S)
    (query,) = (one for one in stage.peek("c", "a") if type(one) is wire.IndexQuery)
    await stage.restart("c")
    stage.clock.advance(10.0)

    stage["c"].node.nearness.on_answer("a", wire.IndexAnswer(query.number, 0))

    assert stage["c"].node.nearness.lag_s() is None


async def test_answers_that_wait_for_their_entries_are_bounded() -> None:
    stage = (await SlowLinks.open()).stage
    own = stage["c"].node.nearness
    for number in range(2 * nearness.MAX_ANSWERS):
        stage.clear()
        stage.clock.advance(2 * STEP_S)
        own.tick(stage.clock.now_s())
        (query,) = stage.peek("c", "a")
        assert type(query) is wire.IndexQuery
        own.on_answer("a", wire.IndexAnswer(query.number, 1_000 + number))

    assert len(own._answers) == nearness.MAX_ANSWERS
