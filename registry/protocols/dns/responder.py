"""Turns a packet into its answer, without waiting for anything."""

import struct
from collections import defaultdict
from collections.abc import Callable

import dns.flags
import dns.rcode

from registry.protocols.dns import questions
from registry.protocols.dns.caller_notes import CallerNotes
from registry.protocols.dns.questions import HEADER_BYTES, TAIL_BYTES, Form
from registry.protocols.dns.records import SRV, RecordSet
from registry.protocols.dns.zone import Lack, Zone

MAX_TCP_BYTES = 65_535
# We normally rotate the records from one answer to the next. If an SRV answer is
# truncated, each answer then holds a different subset of the instances. HAProxy uses
# that subset as its servers, so it would replace its servers after every answer.
#
# We therefore do not rotate a truncated SRV answer over UDP if the client accepts UDP
# answers of at least this many bytes, as HAProxy does.
STEADY_BYTES = 4_096

# Takes the packet, the local address at which it arrived, and the client's address.
# Returns the answer, or None to send nothing.
Respond = Callable[[bytes, bytes, str], bytes | None]

_AUTHORITATIVE = int(dns.flags.AA)
_TRUNCATED = int(dns.flags.TC)
_NOERROR = int(dns.rcode.NOERROR)
_SERVFAIL = int(dns.rcode.SERVFAIL)
_NXDOMAIN = int(dns.rcode.NXDOMAIN)
_REFUSED = int(dns.rcode.REFUSED)
_RCODES = ("NOERROR", "NXDOMAIN", "SERVFAIL", "REFUSED", "NOTIMP", "BADVERS", "FORMERR")
# The mask for the rcode's bits in the header. The upper bits go into the EDNS record.
_RCODE_IN_HEADER = 0xF
# The id, the flags, and the number of records in each section.
_HEADER = struct.Struct("!2sHHHHH")


class Responder:
    """Builds the answer to each packet.

    ``is_ready`` returns False until this replica has loaded the catalog. Until then,
    queries get SERVFAIL (invariant I10 in docs/internals/architecture.md).
    """

    def __init__(
        self, zone: Zone, soa: bytes, is_ready: Callable[[], bool], callers: CallerNotes
    ) -> None:
        self._zone = zone
        self._soa = soa
        self._is_ready = is_ready
        self._callers = callers
        self._by_rcode: defaultdict[int, int] = defaultdict(int)
        self.truncated = 0
        self.malformed = 0

    def answers_by_rcode(self) -> dict[str, int]:
        return {name: self._by_rcode[dns.rcode.from_text(name)] for name in _RCODES}

    def over_tcp(
        self, packet: bytes, own_address: bytes, client: str = ""
    ) -> bytes | None:
        """Answer a query that came over TCP, with up to ``MAX_TCP_BYTES``."""
        return self.over_udp(packet, own_address, client, MAX_TCP_BYTES)

    def over_udp(
        self, packet: bytes, own_address: bytes, client: str = "", max_bytes: int = 0
    ) -> bytes | None:
        """Answer a query that came over UDP.

        The answer has at most ``max_bytes``. If that is 0, the client's UDP limit
        applies.
        """
        question = questions.read(packet)
        if question is None:
            return self._refuse(packet)
        name, form = question
        # The answer repeats the question as it was written.
        asked = packet[: HEADER_BYTES + len(name) + TAIL_BYTES]
        zone = self._zone
        meaning = zone.known(name)
        if form.refusal or (meaning is None and zone.labels(name) is None):
            return self._message(asked, form, form.refusal or _REFUSED)
        if not self._is_ready():
            return self._message(asked, form, _SERVFAIL)
        found = zone.records(meaning or zone.look_up(name, own_address), form.type)
        if (key := (name, form.type, client, type(found))) not in self._callers.noted:
            self._callers.note(key)
        room = (max_bytes or form.udp_bytes) - len(asked) - len(form.edns)
        if isinstance(found, RecordSet):
            return self._with_records(asked, form, found, room, not max_bytes)
        if found is Lack.UNKNOWN:
            return self._message(asked, form, _SERVFAIL)
        rcode = _NXDOMAIN if found is Lack.NO_NAME else _NOERROR
        if len(self._soa) > room:
            return self._message(asked, form, rcode, _AUTHORITATIVE)
        return self._message(asked, form, rcode, _AUTHORITATIVE, self._soa, authority=1)

    def _refuse(self, packet: bytes) -> bytes | None:
        if not questions.is_request(packet):
            self.malformed += 1
            return None
        asked, form = questions.read_refused(packet)
        self.malformed += form.refusal == dns.rcode.FORMERR
        return self._message(asked, form, form.refusal)

    def _with_records(
        self, asked: bytes, form: Form, found: RecordSet, room: int, udp: bool
    ) -> bytes:
        first = found.rotate()
        # Even a truncated answer holds as many records as fit, because HAProxy uses
        # them instead of retrying over TCP.
        answers, records = found.answers.take(first, room)
        flags, additional = _AUTHORITATIVE, 0
        if answers < found.answers.count:
            if udp and form.type == SRV and form.udp_bytes >= STEADY_BYTES:
                answers, records = found.answers.take(0, room)
            self.truncated += 1
            # Set TC only over UDP. Over TCP a client has no fallback, and some discard
            # an answer with TC.
            flags |= _TRUNCATED if udp else 0
        elif targets := found.additional.count:
            # Add as many addresses of SRV targets as fit. Clients look up the remaining
            # targets themselves (RFC 2181, section 9).
            additional, more = found.additional.take(
                first % targets, room - len(records)
            )
            records += more
        return self._message(
            asked, form, _NOERROR, flags, records, answers, 0, additional
        )

    def _message(
        self,
        asked: bytes,
        form: Form,
        rcode: int,
        flags: int = 0,
        records: bytes = b"",
        answers: int = 0,
        authority: int = 0,
        additional: int = 0,
    ) -> bytes:
        self._by_rcode[rcode] += 1
        flags |= form.flags | rcode & _RCODE_IN_HEADER
        if form.edns:
            additional += 1
        question = asked[HEADER_BYTES:]
        count = 1 if question else 0
        header = _HEADER.pack(asked, flags, count, answers, authority, additional)
        return header + question + records + form.edns
