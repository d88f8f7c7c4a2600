"""Chaos with tokens: real replicas and faults, and the clients of tokens over HTTP.

The other runs of chaos need a cluster without tokens, so this one has its own.
"""

import asyncio
import time
from collections import Counter
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path
from random import Random

import aiohttp
import msgspec

from bench.launchers.replica import COMMAND
from registry.http.access.token_file import digest_of
from tests.programs.chaos.beds.processes import ProcessBed, process_bed
from tests.programs.chaos.episodes import Episode, Scene
from tests.programs.chaos.evidence import Recorder
from tests.programs.chaos.nemesis import Nemesis, Step
from tests.programs.chaos.recorded import Recorded
from tests.programs.chaos.run import TTL_S
from tests.programs.chaos.workload import web
from tests.programs.tokens.clients import ADMIN, FILE, KEY, SERVICE, Order, TokenClients
from tests.programs.tokens.judge import Answer, Op, Result, Token, TokenJudge
from tests.support.api.tokens import bearer

FAULTS = "faults.jsonl"
FIRST_END_S = 60.0
# For each replica. Meanwhile, the replicas may still record the uses of other tokens.
WRONG_TOKENS = 40
_READS = f"/services/{SERVICE}", f"/services/{SERVICE}?stale", "/cluster"


def _lose_the_majority(scene: Scene) -> None:
    """One replica falls behind, and another one restarts without a majority."""
    behind = scene.follower()
    scene.bed.partition(behind, scene.others(behind))
    scene.wait(3.5)
    restarted, other = scene.others(behind)[:2]
    scene.bed.partition(restarted, [other])
    scene.bed.kill(restarted)
    scene.bed.start(restarted)
    scene.wait(2.0)


SHORT_PLAN = (Step(Episode("no majority", frozenset(), _lose_the_majority), 0.2, 0),)


def run(
    folder: Path,
    *,
    seed: int,
    seconds: float,
    size: int = 3,
    steps: Iterable[Step] | None = None,
    command: tuple[str, ...] = COMMAND,
) -> tuple[list[str], Counter[str]]:
    """Return the violations, and how often each answer came."""
    violations: list[str] = []
    judge = TokenJudge(time.monotonic, violations.append, Counter())
    (file := folder.absolute() / "tokens.toml").write_text(FILE)
    with (
        process_bed(
            folder,
            size=size,
            settings=lambda _: {"SERVICE_REGISTRY_TOKENS_FILE": str(file)},
            command=command,
            headers=bearer(ADMIN),
        ) as bed,
        closing(Recorder(folder / FAULTS)) as recorder,
    ):
        bed.verbs -= {"step_clock"}  # Each replica judges an expiry by its own clock.
        nemesis = Nemesis(Recorded(bed, recorder), seed=seed, ttl_s=TTL_S, steps=steps)
        asyncio.run(_play(bed, nemesis, judge, Random(seed), seconds))
    return violations, judge.counts


async def _play(
    bed: ProcessBed, nemesis: Nemesis, judge: TokenJudge, random: Random, seconds: float
) -> None:
    async with web.open_session() as session:
        cluster = _OverHttp(bed, session, random, judge)
        clients = TokenClients(cluster, judge, random, kinds=("minted", "imported"))
        await cluster.write_key()  # So a replica that knows any token has the key.

        async def cause_faults() -> None:
            # Some token goes through all steps first, however busy the machine is.
            async with asyncio.timeout(FIRST_END_S):
                while not judge.counts["tokens:remove:acknowledged"]:
                    await asyncio.sleep(0.05)
            await asyncio.to_thread(nemesis.run, seconds)

        faults = asyncio.create_task(cause_faults())
        await clients.run(faults.done)
        await faults
        before = await cluster.write_key()
        await asyncio.gather(*(clients.flood(n, WRONG_TOKENS) for n in bed.node_ids))
        if (added := await cluster.write_key() - before) >= WRONG_TOKENS:
            judge.violated(f"WRONG TOKENS WRITE: {added} log entries")


class _OverHttp:
    def __init__(
        self,
        bed: ProcessBed,
        session: aiohttp.ClientSession,
        random: Random,
        judge: TokenJudge,
    ) -> None:
        self.node_ids = bed.node_ids
        self._bed, self._session = bed, session
        self._random, self._judge = random, judge

    async def write_key(self) -> int:
        """Return the index of the log after the write."""
        first = self.node_ids[0]
        answer = await self._send(first, ADMIN, "PUT", f"/v1/kv/{KEY}", 1)
        assert answer.status == 200, answer
        return int(self._bed[first].told("index"))

    async def manage(self, replica: str, order: Order) -> list[str] | None:
        path, secret = f"/tokens/{order.token.name}", order.token.secret
        entry = {"name": order.token.name, **order.rights}
        imported = entry | {"sha256": digest_of(secret).hex()}
        rotation = {"secret": secret, "overlap_seconds": order.seconds}
        request = {
            "create": ("POST", "/tokens", entry | {"secret": secret}),
            "import": ("POST", "/tokens/import", {"tokens": [imported]}),
            "change": ("PATCH", path, order.rights),
            "expire": ("PATCH", path, {"expires_seconds": order.seconds}),
            "rotate": ("POST", f"{path}/rotate", rotation),
            "remove": ("DELETE", path),
        }[order.verb]
        answer = await self._send(replica, ADMIN, *request)
        if answer.status in (200, 201):
            unconfirmed = msgspec.json.decode(answer.body)["unconfirmed"]
            return [one for one in self.node_ids if one not in unconfirmed]
        if 0 < answer.status <= 500 and b"tokens_not_ready" not in answer.body:
            self._judge.violated(f"{replica} answers {request[:2]} with {answer}")
        return None

    async def use(self, replica: str, token: Token, op: Op) -> Answer | None:
        process, choice = self._bed.starts[replica], self._random.choice
        request = {
            "read": ("GET", choice(_READS)),
            "write": ("PUT", f"/services/{SERVICE}/expectation", {"instances": 1}),
            "key": ("GET", f"/v1/kv/{KEY}" + choice(("", "?stale"))),
        }[op]
        answer = await self._send(replica, token.secret, *request)
        result = _result_of(answer, op)
        if result is None and 0 < answer.status < 500:
            self._judge.violated(f"{replica} answers {request[:2]} with {answer}")
        is_same = process == self._bed.starts[replica]
        return Answer(result, process) if result and is_same else None

    async def _send(
        self, replica: str, secret: str, method: str, path: str, body: object = None
    ) -> web.Answer:
        try:
            return await web.exchange(
                self._session,
                method,
                self._bed.url(replica) + path,
                deadline_s=web.WRITE_S if secret == ADMIN else web.READ_S,
                body=None if body is None else msgspec.json.encode(body),
                headers=bearer(secret),
            )
        except aiohttp.ClientError, TimeoutError:
            return web.Answer(0, 0, b"")


def _result_of(answer: web.Answer, op: Op) -> Result | None:
    if b"newest tokens" in answer.body:  # Consul's answers have no code in the body.
        return Result.TRY_AGAIN
    if b"ACL not found" in answer.body:
        return Result.UNKNOWN
    return {
        200: Result.ADMITTED,
        401: Result.UNKNOWN,
        403: Result.FORBIDDEN,
        404: Result.NO_KEY if op == "key" else Result.ADMITTED,
    }.get(answer.status)
