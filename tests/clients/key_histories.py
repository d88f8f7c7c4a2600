"""A seeded random history of keys, sessions, transactions and blocking reads."""

from base64 import b64encode
from contextlib import ExitStack, closing
from dataclasses import replace
from random import Random
from typing import Any

from tests.clients.consul_twins import (
    NO_SESSION,
    NODE,
    Got,
    Index,
    Line,
    Sent,
    Twins,
    on_key,
    operation,
    txn,
)

PLAIN_KEYS = ("a", "a/", "a/b", "a/b/c", "a/b/d", "a/bc", "ab", "b/c/d/e", "a/.lock")
ODD_KEYS = (
    *("a/é", "a/\uff5e", "a/\U0001f600", "世界/b", "a b", "a+b", "a%2Fb", "a%25", "%"),
    *('a"b\\c', "a?b#c&d=e", "a;b", "a/{b}", "a/..b", "A", "<a>", "a/" + "long" * 200),
)
VALUES = (b"", b"1", b"2", b"null", b'{"name": "a"}', bytes(range(256)), b"\r\n\r\n")
FLAGS = (0, 1, 2**63, 0xE0F69A2BAA414DE0, 2**64 - 1)
VERBS = (
    *("set", "cas", "lock", "unlock", "get", "get-tree", "check-index", "set", "lock"),
    *("check-session", "check-not-exists", "delete", "delete-tree", "delete-cas"),
)
# Either none, or longer than a history lasts.
LOCK_DELAYS = (0, "0s", "0ms", 0, 0, 0, "1m", 60, 60_000_000_000)
WATCHERS = 3
ALL_KEYS = on_key("GET", "", recurse="")


class History:
    def __init__(self, twins: Twins, seed: int) -> None:
        self._twins = twins
        self._random = random = Random(seed)
        self._pick = random.choice
        # Lock-delays of an earlier history still last, so each has keys of its own.
        self._top = f"{seed}{self._pick('/-')}"
        keys = random.sample(PLAIN_KEYS, 5) + random.sample(ODD_KEYS, 3)
        self._keys = [self._top + key for key in keys]
        self._sessions: list[str] = []
        self._ended = NO_SESSION
        self._indexes = [Index(0)]
        self._pairs: dict[str, Any] = {}

    def play(self, steps: int) -> None:
        """Assert equal answers to each request, and equal keys after each write."""
        twins = self._twins
        writes = (self._put, self._lock, self._delete, self._txn, self._on_session)
        with ExitStack() as stack:
            watchers = [Watcher(twins, self._read(), stack) for _ in range(WATCHERS)]
            for _ in range(steps):
                sent = self._random.choices(writes, (3, 4, 1.5, 4, 2.5))[0]()
                answer = twins.same(sent)
                if sent.path == "session/create":
                    self._sessions.append(answer.body["ID"])
                self._pairs = {p["Key"]: p for p in twins.same(ALL_KEYS).body or ()}
                self._indexes += [Index(p["ModifyIndex"]) for p in self._pairs.values()]
                self._check_read(self._read())
                for watcher in watchers:
                    watcher.follow(sent)

    def _check_read(self, sent: Sent) -> None:
        if self._sometimes(0.2):
            waiting = {"index": self._pick(self._indexes), "wait": "1ms"}
            sent = replace(sent, options={**sent.options, **waiting})
        theirs, ours = self._twins.ask(sent)
        self._twins.compare(sent, theirs, ours)
        if not isinstance(ours.body, list) or not ours.body:
            return
        if sent.options.keys().isdisjoint(("recurse", "keys")):
            assert (b"\n" in ours.raw) == ("pretty" in sent.options), sent
        if sent.path.startswith("kv/") and "keys" not in sent.options:
            newest = max(pair["ModifyIndex"] for pair in ours.body)
            assert ours.index >= newest
            assert ours.index == newest or "recurse" in sent.options

    # -- the requests

    def _read(self) -> Sent:
        options = self._some(0.15, pretty="", dc="dc1")
        options |= self._pick(({}, {}, {"stale": ""}, {"consistent": ""}))
        if self._sometimes(0.2):
            paths = ("list", f"info/{self._session()}", f"node/{NODE}", "node/other")
            return Sent("GET", f"session/{self._pick(paths)}", options)
        present = self._pick(("", "true", "false"))
        options |= self._some(0.3, recurse=present, keys=present, raw=present)
        options |= self._some(0.5, separator=self._pick(("/", "/", "", "b", "/b", " ")))
        is_tree = "recurse" in options or "keys" in options
        return self._on_key("GET", self._prefix() if is_tree else self._key(), options)

    def _put(self) -> Sent:
        key = self._key()
        options = self._some(0.4, flags=self._pick(FLAGS), cas=self._index(key))
        return self._on_key("PUT", key, options, self._pick(VALUES))

    def _lock(self) -> Sent:
        key = self._key()
        options = self._some(0.3, flags=self._pick(FLAGS))
        options[self._pick(("acquire", "acquire", "release"))] = self._session(key)
        return self._on_key("PUT", key, options, self._pick(VALUES))

    def _delete(self) -> Sent:
        if self._sometimes(0.3):
            return self._on_key("DELETE", self._prefix(), {"recurse": ""})
        key = self._key()
        return self._on_key("DELETE", key, self._some(0.5, cas=self._index(key)))

    def _txn(self) -> Sent:
        count = self._pick((1, 1, 2, 2, 3, 5))
        options = self._pick(({}, {}, {"stale": ""}, {"consistent": "", "dc": "dc1"}))
        return txn(*(self._operation() for _ in range(count)), **options)

    def _operation(self) -> object:
        verb = self._pick(VERBS)
        key = (self._prefix() or self._top) if verb.endswith("tree") else self._key()
        fields = self._some(
            0.85,
            Value=b64encode(self._pick(VALUES)).decode(),
            Index=self._index(key),
            Session=self._session(key),
        )
        return operation(
            verb, key, **fields, **self._some(0.3, Flags=self._pick(FLAGS))
        )

    def _on_session(self) -> Sent:
        if len(self._sessions) > 2:
            session = self._session(self._key())
            action = self._pick(("renew", "destroy"))
            if action == "destroy" and session in self._sessions:
                self._sessions.remove(session)
                self._ended = session
            return Sent("PUT", f"session/{action}/{session}")
        body = {"LockDelay": self._pick(LOCK_DELAYS)} | self._some(
            0.5,
            Name=self._pick(("", "job", "é <b>")),
            Node=NODE,
            Behavior=self._pick(("", "release", "delete", "delete")),
            TTL=self._pick(("", "0s", "600s", "1h30m", "24h")),
        )
        spelt = self._pick((str, str.lower, str.upper))
        return Sent("PUT", "session/create", {}, {spelt(n): v for n, v in body.items()})

    # -- their parts

    def _on_key(
        self, method: str, key: str, options: dict[str, Any], body: bytes | None = None
    ) -> Sent:
        sent = on_key(method, key, body, **options)
        rest = sent.path.removeprefix("kv/")
        spelling = self._pick((("/", "%2F"), ("/", "%2f"), ("%2B", "+"), ("a", "%61")))
        return replace(sent, path="kv/" + rest.replace(*spelling, self._pick((0, 9))))

    def _key(self) -> str:
        held = [key for key, pair in self._pairs.items() if "Session" in pair]
        return self._pick([*self._keys, *self._pairs, *held, *held])

    def _prefix(self) -> str:
        key = self._key()
        end = len(self._top) + self._pick((0, 1, 2, 3, 4, 6, len(key)))
        return "" if self._sometimes(0.05) else key[:end].rstrip(".")

    def _index(self, key: str) -> Index:
        if self._sometimes(0.3):
            return self._pick((Index(0), self._pick(self._indexes)))
        return Index(self._pairs.get(key, {}).get("ModifyIndex", 0))

    def _session(self, key: str = "") -> str:
        if not self._sessions or self._sometimes(0.1):
            return self._ended
        holder = self._pairs.get(key, {}).get("Session")
        return holder if holder and self._sometimes(0.6) else self._pick(self._sessions)

    def _sometimes(self, chance: float) -> bool:
        return self._random.random() < chance

    def _some(self, chance: float, **fields: object) -> dict[str, Any]:
        return {n: value for n, value in fields.items() if self._sometimes(chance)}


class Watcher:
    """Keeps a blocking read open at both servers. Each change must end it."""

    def __init__(self, twins: Twins, sent: Sent, stack: ExitStack) -> None:
        self._twins, self._sent = twins, sent
        self._lines = [
            stack.enter_context(closing(line.another()))
            for line in (twins.consul, twins.ours)
        ]
        self._requests = (sent, twins.translated(sent))
        self._known = twins.ask(sent)
        for each in zip(self._lines, self._requests, self._known, strict=True):
            _hold(*each)

    def follow(self, write: Sent) -> None:
        """Call it after each write."""
        theirs, ours = self._twins.ask(self._sent)
        if _shown(ours) == _shown(self._known[1]):
            return
        if "recurse" in write.options or "delete-tree" in str(write.body):
            # Consul 1.7.3 may lower the index then, or leave a watcher asleep.
            self._lines[0].close()
            _hold(self._lines[0], self._sent, theirs)
        else:
            theirs = self._woken(0, theirs)
        self._known = (theirs, self._woken(1, ours))
        self._twins.compare(self._sent, *self._known)

    def _woken(self, side: int, present: Got) -> Got:
        """Return the held answer that shows the change, and hold the next read."""
        line, sent = self._lines[side], self._requests[side]
        got = known = self._known[side]
        while _shown(got) == _shown(known):  # It may be woken without a change.
            assert present.index > got.index, (side, sent)
            got = line.receive()
            _hold(line, sent, got)
        assert _shown(got) == _shown(present), sent
        return got


def _shown(got: Got) -> object:
    return got.status, got.raw


def _hold(line: Line, sent: Sent, known: Got) -> None:
    line.send(replace(sent, options={**sent.options, "index": known.index}))
