"""Checks, and what their server does. A case is plain data for any version."""

from functools import cache
from itertools import pairwise, product
from random import Random

from msgspec import Struct

from tests.programs.probes import answers
from tests.programs.probes.answers import OK, answer, redirect

TIMEOUT_S = 2.0
# In a script, the server sends bytes, waits for a float of seconds, or ends the
# connection. After a script without an end, it waits for the next request.
Script = list[bytes | float | int]
CLOSE, RESET, HALF_CLOSE, NO_CLOSE_NOTIFY, BAD_RECORD = ENDS = range(5)


class Probe(Struct, omit_defaults=True):
    # One for each request. The last one is repeated.
    scripts: list[Script]
    host: str = "127.0.0.1"
    path: str = "/health"
    kind: str = "http"
    expected_status: int = 0
    origin: str = "127.0.0.1"
    # The fields of a named check.
    check: dict | None = None
    # What a new connection gets before the server reads anything.
    greeting: Script = []
    certificate: str = "good"
    # The time until the next probe.
    pause_s: float = 10.0
    # Cancel it after so many turns of the loop. Versions need different numbers.
    cancel_after: int | None = None


class Case(Struct, omit_defaults=True):
    name: str
    probes: list[Probe]
    max_kept: int = 10
    verifies: bool = True
    keep_body_from: list[str] = []


class Outcome(Struct):
    """What one probe came to."""

    # The fields of its result; none if it was cancelled.
    result: dict
    took_s: float
    # The number of the connection, its address with the names of TLS, and the text.
    requests: list[tuple[int, str, str]]
    # Just before the next probe.
    open_connections: int
    # What no prober may do. The last probe has those of the whole case.
    faults: list[str] = []


HTTPS = "https://ignored.test/health"
ALIAS = ("X-Registry-Probe", "written as localhost")
ELSEWHERE = ("X-Registry-Probe", "registered from another machine")
CERTIFICATES = ("good", "TLS 1.2", "expired", "foreign", "misnamed", "mutual")
# fmt: off
# `server.py` says what is at these.
HOSTS = (
    "127.0.0.1", "127.0.0.2", "127.0.0.3", "127.0.0.4", "127.0.0.9", "::1", "[::1]",
    "0:0:0:0:0:0:0:1", "::ffff:127.0.0.1", "::ffff:127.0.0.9", "127.9", "127.0.0.011",
    "127.0.0.9.", "localhost", "web.test", "WEB.test", "web.test.", "a_b.test",
    "123456", "123456.", "both.test", "first-refuses.test", "first-hangs.test",
    "all-refuse.test", "first-denied.test", "denied.test", "unknown.test",
    "silent.test",
)
PATHS = (
    "/", "/a?b=c&d", "/a?", "/a#b", "/a/../b//c", "/%2f%zz", "/{a}|[b]\\^\"", "/café",
    "/a b", "/a\0", "/" + "x" * 2000, "http://ignored.test",
    "http://ignored.test?a", "HTTP://ignored.test/a#b", "HTTPS://ignored.test:1/a?b",
)
METHODS = (
    "", "HEAD", "head", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE", "M-X",
)
HEADERS = (
    [ALIAS], [ELSEWHERE], [ALIAS, ELSEWHERE], [("X-Registry-Probe", "written as ::1")],
    [("Authorization", "Basic bWU6c2VjcmV0")], [("Host", "shop.test")], [("host", "")],
    [("Host", "a.test"), ("Host", "b.test")], [("A", "1"), ("B", ""), ("A", "2")],
    [("A", "1"), ("a", "2")], [("user-agent", "mine"), ("ACCEPT", "a/b")],
    [("Accept-Encoding", "identity")], [("Content-Type", "application/json")],
    [("Connection", "close")], [("Connection", "keep-alive")], [("Cookie", "b=1; a=2")],
    [("Connection", "Upgrade"), ("Upgrade", "websocket")], [("Expect", "100-continue")],
    [("Content-Length", "9"), ("Transfer-Encoding", "chunked")], [("A", "café €")],
    [("Content-Encoding", "gzip")], [("A", "b\r\nC: d")], [("A\nB", "c")],
    [("A", "b\0")], [("A", "b\tc")], [("A", "b\x7f")],
)
TLS_CHECKS = (
    None, {}, {"skips_verification": True}, {"server_name": "web.test"},
    {"server_name": "web.test."}, {"server_name": "wrong.test"}, {"server_name": "::1"},
    {"server_name": "wrong.test", "skips_verification": True}, {"headers": [ALIAS]},
    {"method": "POST", "headers": [ALIAS]},
)
# fmt: on
_POST = {"method": "POST", "body": "secret", "headers": [("Authorization", "secret")]}
_KINDS = {"plain": None, "named": {}, "HEAD": {"method": "HEAD"}, "POST": _POST}
_PLACES = {"http": {}, "https": {"host": "web.test", "path": HTTPS}}


@cache
def _answers():
    return [
        *((f"{s} {n}", data) for s in (200, 503) for n, data in answers.odd_answers(s)),
        *answers.answers_of_each_status(),
        *((repr(data), data) for data in answers.NO_HTTP),
    ]


def _then_well(name, scripts, **fields):
    """The second probe shows if the first has left a usable connection."""
    return Case(name, [Probe(scripts, **fields), Probe([[_fine(fields)]], **fields)])


def _fine(fields):
    return answer(fields.get("expected_status") or 202, body=b"")


def _cases_of_answers():
    for (name, data), kind in product(_answers(), ("plain", "named", "HEAD")):
        head, gap, body = data.partition(b"\r\n\r\n")
        ways = {"whole": [data], "closed": [data, CLOSE], "apart": [head + gap, body]}
        if kind == "named" and len(data) < 200:
            ways["by lines"] = data.splitlines(keepends=True)
        if kind == "HEAD":
            ways["closed"] = [head + gap, CLOSE]
        for way, script in ways.items():
            yield _then_well(
                f"answer {name} / {kind} {way}", [script], check=_KINDS[kind]
            )
    for (name, data), status in product(_answers(), (100, 101, 200, 301, 304, 429)):
        if name.startswith((f"{status} with", "204 with head")):
            yield _then_well(
                f"expected {status} / {name}", [[data]], expected_status=status
            )
            check = {"warning_status": status}
            yield _then_well(f"warning {status} / {name}", [[data]], check=check)


def _cases_of_requests():
    empty = [[answer(200, body=b"")]]
    for host, path in product(HOSTS, ("/", HTTPS)):
        for check in (None, {"headers": [ALIAS]}, {**_POST, "headers": [ELSEWHERE]}):
            name = f"host {host} / {path} {check}"
            yield _then_well(name, [[answer(503)]], host=host, path=path, check=check)
    for path in PATHS:
        yield _then_well(f"path {path[:40]!r}", empty, host="web.test", path=path)
    for method, body in product(METHODS, ("", "café")):
        check = {"method": method, "body": body}
        yield _then_well(f"method {method} / {body}", empty, check=check)
    for headers, kind, kept in product(HEADERS, ("named", "POST"), (0, 1)):
        probe = Probe(empty, check={**_KINDS[kind], "headers": headers})
        yield Case(f"headers {headers} / {kind} {kept}", [probe] * 2, kept)
    for certificate, check in product(CERTIFICATES, TLS_CHECKS):
        name, fields = f"TLS {certificate} / {check}", _PLACES["https"]
        yield _then_well(name, empty, check=check, certificate=certificate, **fields)
    for certificate, *checks in product(("good", "foreign"), TLS_CHECKS, TLS_CHECKS):
        probes = [
            Probe(empty, path=HTTPS, check=c, certificate=certificate) for c in checks
        ]
        yield Case(f"two kinds of TLS / {certificate} {checks}", probes)


def _cases_of_redirects():
    kinds = {**_KINDS, "alias": {"headers": [ALIAS, ("Authorization", "secret")]}}
    for location, kind in product(answers.LOCATIONS, kinds):
        scripts = [
            [redirect(307, location)[:-2].replace(b"h: 2", b"h: 0")],
            [_fine({})],
        ]
        yield Case(f"to {location[:50]} / {kind}", [Probe(scripts, check=kinds[kind])])
    for status, count, kind in product(
        (301, 302, 303, 307, 308), (1, 3, 4, 10, 11), kinds
    ):
        scripts = [[redirect(status, b"/%d" % n)] for n in range(count)] + [[OK]]
        yield _then_well(
            f"{count} redirects / {status} {kind}", scripts, check=kinds[kind]
        )


def _cases_of_connections():
    failure, moved = answer(503), redirect(302, b"/next")
    beginnings = (
        b"",
        OK[:12],
        OK[:-1],
        OK,
        answers.unframed(200),
        failure[:-1],
        moved[:-1],
    )
    scripts = [
        *([data, end] for data, end in product(beginnings, ENDS)),
        *([wait_s, OK] for wait_s in (0.7, 1.3, 2.3)),
        *(
            [d[:-1], s, d[-1:]]
            for d in (OK, failure, moved)
            for s in (0.1, 0.4, 0.7, 1.3)
        ),
        *([OK, 3.0, unasked] for unasked in (OK, answer(408), b"\r\n", b"x", *ENDS)),
        [step for byte in OK for step in (bytes([byte]), 0.07)],
        [],
    ]
    for script, kind, place in product(scripts, ("plain", "named", "POST"), _PLACES):
        fields = {"check": _KINDS[kind], **_PLACES[place]}
        name, well = f"{str(script)[:110]} / {kind} {place}", Probe([[OK]], **fields)
        yield _then_well(f"new, always {name}", [script], **fields)
        yield _then_well(f"new, once {name}", [script, [OK]], **fields)
        yield Case(f"not kept {name}", [Probe([script, [OK]], **fields)], max_kept=0)
        yield Case(f"kept, always {name}", [well, Probe([script], **fields), well])
        yield Case(f"kept, once {name}", [well, Probe([script, [OK]], **fields), well])
        yield Case(f"greeting {name}", [Probe([[]], greeting=script, **fields)])
    for check, pause_s in product(TLS_CHECKS, (10.0, 80.0, 100.0)):
        probe = Probe([[OK]], check=check, pause_s=pause_s, **_PLACES["https"])
        yield Case(f"uses / {check} {pause_s}", [probe] * 7)


def _cases_of_tcp():
    """These checks share their connections' code with those of HTTP."""
    oddities = [
        *({"host": host} for host in HOSTS),
        *({"certificate": certificate} for certificate in CERTIFICATES),
        *({"greeting": [step]} for step in (OK, 3.0, *ENDS)),
    ]
    checks = [None, *({"uses_tls": True, **check} for check in TLS_CHECKS[1:6])]
    for oddity, check in product(oddities, checks):
        probe = Probe([[]], kind="tcp", check=check, **{"host": "web.test", **oddity})
        yield Case(f"tcp {oddity} / {check}", [probe])


def listed_cases():
    """Return the cases that have one oddity each."""
    return [
        *_cases_of_answers(),
        *_cases_of_requests(),
        *_cases_of_redirects(),
        *_cases_of_connections(),
        *_cases_of_tcp(),
    ]


def random_case(seed, *, cancels=False):
    """Return a sequence of probes by two checks, with several oddities at once."""
    random = Random(seed)
    host = random.choice(random.choice((HOSTS, ["127.0.0.1"], ["web.test"])))
    checks = [_random_check(random, host) for _ in range(2)]
    certificate = random.choice(CERTIFICATES + ("good",) * 12)
    probes = [
        Probe(
            [_random_script(random) for _ in range(random.randint(1, 3))],
            certificate=certificate,
            cancel_after=random.choice((None, random.randrange(16)))
            if cancels
            else None,
            **random.choice(checks),
        )
        for _ in range(random.randint(1, 7))
    ]
    networks = random.choice(([], ["127.0.0.2", "::1"]))
    max_kept = random.choice((0, 10, 10))
    return Case(f"seed {seed}", probes, max_kept, random.random() < 0.7, networks)


def _random_check(random, host):
    def sometimes(choices, usual):
        return random.choice(choices) if random.random() < 0.3 else usual

    named = {
        "method": sometimes(METHODS, ""),
        "body": sometimes(("", "{}", "x" * 9000), ""),
        "headers": sometimes(HEADERS, []) + sometimes([[ALIAS]], []),
        "warning_status": sometimes((429, 503, 302), 0),
        **(sometimes(TLS_CHECKS, None) or {}),
    }
    return {
        "host": host,
        "path": sometimes([HTTPS], sometimes(PATHS, "/health")),
        "expected_status": sometimes((0, 0, 200, 302, 503), 0),
        "origin": sometimes(("", "127.0.0.2"), "127.0.0.1"),
        "check": random.choice((None, named, named)),
    }


def _random_script(random):
    share = random.random()
    if share < 0.35:
        data = answer(random.choice((200, 200, 200, 404, 429, 503)))
    elif share < 0.5:
        location = random.choice((b"/next", random.choice(answers.LOCATIONS)))
        # Not split, so that the server finds the marks for its ports.
        return [redirect(random.choice((301, 302, 303, 307, 308)), location)]
    else:
        data = random.choice(_answers())[1]
    if share > 0.9 and b"Location" not in data:
        at = random.randint(0, min(len(data), 100))
        sign = bytes([random.choice(b"\r\n\0\t :;,0x\xff")])
        data = data[:at] + sign + data[at + random.randrange(2) :]
    cuts = sorted(random.randint(0, len(data)) for _ in range(random.choice((0, 1, 4))))
    script = [data[start:end] for start, end in pairwise((0, *cuts, len(data)))]
    if random.random() < 0.15:
        script.insert(random.randrange(len(script)), random.choice((0.113, 0.71, 1.37)))
    if random.random() < 0.25:
        script[random.choice((9, random.randrange(5))) :] = [random.choice(ENDS)]
    return script
