"""When bytes are sent again, and how many are kept."""

from unittest.mock import Mock

import pytest

from registry.http.access.grants import Grant, RateLimit
from registry.http.answers import Reply, Source
from registry.http.fast import cached_answers, encoding
from registry.http.fast.encoding import Encoder
from registry.http.fast.parser import Parser
from registry.http.fast.routes import FastRoute
from registry.protocols.native.frontend import NativeFrontend
from tests.support.api.differential import both
from tests.support.api.http_bytes import get, request
from tests.support.api.surface import context_of
from tests.support.api.tokens import by, gate_of
from tests.support.api.use_cases import UseCases


@pytest.fixture(autouse=True)
def _same_date(monkeypatch):
    monkeypatch.setattr(cached_answers, "time", lambda: 0.0)


class Reader:
    def __init__(self):
        self.cases = UseCases()
        context = context_of(self.cases)
        mount = NativeFrontend(context).mount()
        self.route = FastRoute(mount.routes[0], mount)
        self.cached = cached_answers.CachedAnswers(context, Encoder("a"), Mock(room=0))
        self.version, self.rendered, self.now_s = 1, 0, 0.0

    def render(self):
        self.rendered += 1
        return Reply(body=b"x" * (10_000 // self.version))

    def learn(self, target="/a", key="", grant=None):
        reply = Reply(source=Source(key, lambda: self.version, self.render))
        self.cached.learn(
            Parser(()).parse(get(target)), "", self.route, reply, grant, True
        )

    def ask(self, target="/a"):
        self.now_s += 1
        return self.cached.answer(Parser(()).parse(get(target)), "", "", self.now_s)


async def test_one_rendering_answers_all_reads_of_a_version():
    reader = Reader()
    reader.learn("/a")
    reader.learn("/b")
    assert reader.ask("/a") is reader.ask("/b")
    assert (reader.ask("/c"), reader.rendered) == (None, 1)

    reader.version = 2
    assert b"Content-Length: 5000\r\n" in reader.ask()
    reader.cases.fake_clock.advance(1)
    assert reader.ask("/a") is reader.ask("/b")
    assert reader.rendered == 2


async def test_a_lasting_answer_has_the_present_date(monkeypatch):
    reader = Reader()
    reader.learn()
    for second in (1, 2):
        for module in (cached_answers, encoding):
            monkeypatch.setattr(module, "time", Mock(return_value=second))
        assert b"Date: Thu, 01 Jan 1970 00:00:0%d GMT\r\n" % second in reader.ask()

    assert reader.rendered == 1


async def test_no_answer_lasts_into_the_time_that_needs_a_warning():
    reader, sent = Reader(), Parser(()).parse(get("/a"))
    reader.learn()
    reader.cases.consensus.silent_leader(0.99)
    assert reader.cached.answer(sent, "", "", 1.0)

    reader.cases.consensus.silent_leader(1.01)
    assert reader.cached.answer(sent, "", "", 1.02) is None


async def test_a_read_that_is_left_to_its_handler_is_not_counted_twice():
    reader = Reader()
    reader.learn(grant=Grant("", {}, rate_limit=RateLimit(2)))
    reader.version = 0  # Rendering fails.
    assert reader.ask() is None
    reader.version = 1

    assert [reader.ask() is not None for _ in range(3)] == [True, True, False]


@pytest.mark.parametrize(("bound", "size"), [("READS", 6_000), ("ANSWERS", 160_000)])
async def test_the_oldest_reads_make_room(monkeypatch, bound, size):
    monkeypatch.setattr(cached_answers, f"MAX_{bound}_BYTES", size)
    reader, targets = Reader(), [f"/{number}" for number in range(10)]
    for target in targets:
        reader.learn(target, key=target)
        assert reader.ask(target)

    assert list(filter(reader.ask, targets)) == targets[-3:]

    # A larger catalog has more room.
    monkeypatch.setattr(cached_answers, "FULL_SERVICES", 1)
    await reader.cases.register()
    for target in targets[:3]:
        reader.learn(target, key=target)
    assert list(filter(reader.ask, targets)) == targets[:3] + targets[-3:]


async def test_a_token_that_is_revoked_during_its_read_cannot_repeat_it():
    async with both() as sides:
        side, gate = sides.fast, sides.fast.context.gate
        gate.tokens, reach = gate_of("ops").tokens, side.cases.discovery.reach

        async def revoke(*args, **options):
            gate.tokens = gate_of("guest").tokens
            return await reach(*args, **options)

        side.cases.discovery.reach = revoke
        read = get("/services/web", f"Authorization: {by('ops')['Authorization']}")
        told = await side.exchange([read, read])

    assert told.answers.count(b"HTTP/1.1 401 ") == 2


async def test_plain_picks_take_turns_and_follow_changes():
    async with both() as sides:
        side, pick = sides.fast, get("/route/web")
        await side.exchange([pick])
        await side.cases.register(port=4, service_id="web-4")
        told = await side.exchange([pick] * 8)
        assert [told.answers.count(b'"web-%d"' % n) for n in (1, 2, 3, 4)] == [2] * 4
        picks = side.cases.metrics.counts["registry_route_picks_total"]
        assert picks["web", "round_robin"] == 9

        policy = request(
            "PUT", "/services/web/policy", body=b'{"balancing":{"policy":"p2c"}}'
        )
        assert b'"policy":"p2c"' in (await side.exchange([policy, pick])).answers
