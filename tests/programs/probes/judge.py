"""Says where today's prober differs from that of 0.4.0 without a known reason."""

import os
import re
import subprocess
import sys
from collections import Counter

import msgspec

from bench.launchers.replica import TOP
from tests.programs.probes.cases import TIMEOUT_S, Outcome

MAX_USES = 5
_ALL = frozenset({"result", "time", "requests", "connections"})


def play(cases, tree=TOP, loop="uvloop", patience_s=0.0):
    """Return the outcomes of each case, with the prober in this folder."""
    module = "tests.programs.probes.play"
    output = subprocess.check_output(
        (sys.executable, "-P", "-m", module, str(tree), loop, str(patience_s)),
        input=msgspec.msgpack.encode(cases),
        env={**os.environ, "PYTHONPATH": f"{tree}:{TOP}"},
    )
    return msgspec.msgpack.decode(output, type=list[list[Outcome]])


def faults(outcomes):
    """Return what no prober may do, whatever the release did."""
    found, uses = list(outcomes[-1].faults), Counter()
    for outcome in outcomes:
        if outcome.took_s > TIMEOUT_S:
            found.append("exceeded its time-out")
        if re.fullmatch(r"([A-Z]+[a-z]+)+", cause := outcome.result.get("cause", "")):
            found.append(f"raised {cause}")
        for number, _, text in outcome.requests:
            uses[number] += 1
            if uses[number] > (MAX_USES if text.startswith(("GET ", "HEAD ")) else 1):
                found.append("used a connection too often")
    return found


def unexplained(case, released, today):
    """Return a line for each difference that has no reason below."""
    found, has_drifted, uses = [], False, Counter()
    for at, (probe, old, new) in enumerate(
        zip(case.probes, released, today, strict=True)
    ):
        before, now = _aspects(old), _aspects(new)
        differing = {name for name in _ALL if before[name] != now[name]}
        uses.update(number for number, _, _ in new.requests)
        # A used-up connection now stays open until the next probe.
        surplus = new.open_connections - old.open_connections
        is_waiting = 0 < surplus <= list(uses.values()).count(MAX_USES)
        if is_waiting and before["connections"][0] == now["connections"][0]:
            differing.remove("connections")
        allowed = set().union(
            *_for_answers(probe, old, new),
            *_for_requests(probe, old, new),
            *_for_connections(case, at, old, new, has_drifted),
        )
        found += [
            f"probe {at}, {name}: {before[name]} became {now[name]}"
            for name in sorted(differing - allowed)
        ]
        if found or (differing - {"connections", "time"} and _has_alias(probe)):
            break  # The two may now remember different aliases.
        has_drifted |= bool(differing)
    return found


def _aspects(outcome):
    closing = "\r\nConnection: close\r\n"
    used = [(number, closing in text) for number, _, text in outcome.requests]
    return {
        "result": outcome.result,
        "time": round(outcome.took_s, 3),
        "requests": [
            (place, _in_one_form(text.replace(closing, "\r\n")))
            for _, place, text in outcome.requests
        ],
        "connections": (used, outcome.open_connections),
    }


def _in_one_form(request):
    """The order of different headers means nothing, nor does the spelling of Host."""
    # aiohttp also offers whatever else this Python can unpack.
    request = re.sub(r"(?<=gzip, deflate)(, br|, zstd)+", "", request)
    head, _, body = request.replace("\nhost:", "\nHost:").partition("\r\n\r\n")
    line, *headers = head.split("\r\n")
    return line, sorted(headers, key=lambda header: header.partition(":")[0]), body


# Each of the following yields the aspects that may differ.


def _for_answers(probe, old, new):
    sent = _sent(probe, old, new)
    was, now = old.result["cause"], new.result["cause"]
    is_head = (probe.check or {}).get("method", "").upper() == "HEAD"
    # With an alias, the result may be that of the second name.
    was_no_http = was == "not HTTP" or _has_alias(probe)
    # A body after HEAD was "not HTTP", but only if it came in one packet with the head.
    if is_head and was_no_http and re.search(rb"\n\r?\n[^|]", sent):
        yield _ALL
    # So were surplus bytes and faulty chunks.
    if was_no_http and any(map(_may_have_faulty_body, sent.split(b"|"))):
        yield _ALL
    # aiohttp refuses this header of an early draft of WebSocket.
    if b"Sec-WebSocket-Key1" in sent and was_no_http:
        yield _ALL
    # The limit of 8 interim answers was missed if all came in one packet.
    if sent.count(b" 103 ") > 8 and (now == "not HTTP" or _has_alias(probe)):
        yield _ALL
    # httptools refuses an empty Transfer-Encoding, which the probe can hide from it
    # only if that line arrives in one piece.
    if any(map(_splits_empty_coding, probe.scripts)):
        yield _ALL
    # OpenSSL's error 1 was taken for that of the operating system.
    if was == "not permitted to connect" and "TLS" in now:
        yield {"result"} if new.result == {**old.result, "cause": now} else set()
    # aiohttp took this length for none.
    if b"%d" % (2**64 - 1) in sent:
        yield _ALL
    # It read only some bodies after a status below 100, which HTTP does not have.
    if re.search(rb"HTTP/1.1 0\d\d", sent) and was == now:
        yield _ALL - {"requests"}
    # After a faulty chunk or too many bytes, it waited although it had closed.
    if (b"hunked" in sent or len(sent) > 2**20) and new.took_s < old.took_s:
        yield {"time"}
        if was.startswith("timed out") and now == "answer broke off":
            yield {"result"}


def _for_requests(probe, old, new):
    sent = _sent(probe, old, new)
    # A name of digits got a "~" for aiohttp, which then spoiled the server name of TLS.
    # And a "~" at the end of any host was dropped.
    if "123456~" in str(old) or (
        probe.host.startswith("123456") and b"://" in sent + probe.path.encode()
    ):
        yield _ALL
    if b"~:" in sent and new.result["cause"] == "name not found":
        yield {"result"}
    # A redirect to a URL with a password but no user made aiohttp log in.
    if b"//:secret@" in sent:
        yield _ALL if old.result["cause"] == "not a usable request" else {"requests"}
    # A POST was sent again if a redirect changed only the fragment.
    if b"#" in sent + probe.path.encode() and "same address" in new.result["cause"]:
        yield _ALL


def _for_connections(case, at, old, new, has_drifted):
    if not case.max_kept:
        if has_drifted and not new.open_connections:
            yield {"connections"}  # Only their numbers have shifted.
        return
    probe, earlier = case.probes[at], case.probes[:at]
    check, sent = probe.check or {}, _sent(probe, old, new)
    # 0.4.0 took an unasked answer for the answer to its next request.
    if (
        any(b"okHTTP" in _bytes_of(s) for one in earlier for s in one.scripts)
        and has_drifted
    ):
        yield _ALL
    # These checks now keep connections, too.
    has_drifted |= bool(check.get("skips_verification") or check.get("server_name"))
    # Plain and named checks share theirs.
    has_drifted |= any((one.check is None) != (probe.check is None) for one in earlier)
    # A handshake that failed for the "~" had no second try.
    has_drifted |= "123456" in probe.host and any("://" in one.path for one in earlier)
    # None is kept after surplus bytes, a 101, a long unread body, or 90 idle seconds.
    if new.open_connections <= old.open_connections:
        has_drifted |= bool(re.search(rb"\nok[^|]| 101 ", sent)) or probe.pause_s > 90
        has_drifted |= len(sent) > 16 * 1024 and not new.result["passed"]
    # Nor after a failure with TLS under an alias: the other name needs its own.
    has_drifted |= _has_alias(probe) and " TLS " in str(new.requests)
    # Each request of a probe has its own second try, after half of the time that is
    # left. The release began the whole probe again.
    has_drifted |= (b"Location" in sent or _has_alias(probe)) and _is_unreliable(probe)
    if has_drifted:
        yield {"connections"}
        if "hangs" in probe.host or _is_unreliable(probe):
            yield {"time"}
        # A kept connection leads to a second try, which gets the next script.
        if _is_unreliable(probe) and _asked(old) != _asked(new):
            yield _ALL


def _asked(outcome):
    """Return the place, first line and Host of each request."""
    return [
        (place, text.lower().split("\r")[:2]) for _, place, text in outcome.requests
    ]


def _sent(probe, old, new):
    """Return the answers that the server has used, with a bar between them."""
    used = probe.scripts[: max(len(old.requests), len(new.requests))]
    return b"|".join(map(_bytes_of, (probe.greeting, *used)))


def _bytes_of(script):
    return b"".join(step for step in script if isinstance(step, bytes))


def _may_have_faulty_body(answer):
    head, _, body = answer.partition(b"\r\n\r\n")
    if length := re.search(rb"Length:[ \t]*(\d{1,9})[ \t]*$", head):
        return len(body) > (0 if re.search(rb" [23]04 ", head) else int(length[1]))
    return head.endswith(b"chunked")


def _splits_empty_coding(script):
    line = b"Transfer-Encoding: \r\n"
    return line in _bytes_of(script) and not any(line in _bytes_of([s]) for s in script)


def _is_unreliable(probe):
    """True if the server ends a connection, or lets the prober wait."""
    return any(
        not all(isinstance(step, bytes) for step in script)
        or not re.search(
            rb" [2-9]\d\d.*(\n\r?\n.|Length: 0\r)", _bytes_of(script), re.DOTALL
        )
        or b"silent.test" in _bytes_of(script)
        for script in probe.scripts
    )


def _has_alias(probe):
    return "written as" in str((probe.check or {}).get("headers"))
