"""Turns a packet into its answer, without waiting for anything."""

import struct
from collections import defaultdict
from collections.abc import Callable, Hashable

import dns.flags
import dns.rcode

from registry.protocols.dns import questions
from registry.protocols.dns.listings import TYPES
from registry.protocols.dns.questions import HEADER_BYTES, Question
from registry.protocols.dns.records import SRV, RecordSet
from registry.protocols.dns.zone import Found, Lack, Zone
from registry.services.callers.lookups import DNS, Lookups

MAX_TCP_BYTES = 65_535
# A truncated SRV answer of this size always has the same instances. HAProxy keeps them
# as its servers, and would change these with every answer.
STEADY_BYTES = 4_096
# The questions whose records are at hand without a look at the zone, and their size.
MAX_RECENT = 1_024
MAX_RECENT_BYTES = 4_096

# The packet, the address at which it arrived, and the client's address -> the answer;
# None: none is sent.
Respond = Callable[[bytes, bytes, str], bytes | None]

_AUTHORITATIVE = int(dns.flags.AA)
_TRUNCATED = int(dns.flags.TC)
_NOERROR = int(dns.rcode.NOERROR)
_SERVFAIL = int(dns.rcode.SERVFAIL)
_NXDOMAIN = int(dns.rcode.NXDOMAIN)
_REFUSED = int(dns.rcode.REFUSED)
_RCODES = ("NOERROR", "NXDOMAIN", "SERVFAIL", "REFUSED", "NOTIMP", "BADVERS")
# The other bits of an rcode stand in the EDNS record.
_RCODE_IN_HEADER = 0xF
# The id, the flags, and the number of records in each section.
_HEADER = struct.Struct("!2sHHHHH")


class Responder:
    """``version`` returns None while this replica does not know the catalog (I10), and
    otherwise something that changes whenever the zone may have changed.
    """

    def __init__(
        self, zone: Zone, soa: bytes, version: Callable[[], object], lookups: Lookups
    ) -> None:
        self._lookups = lookups
        # The questions that were noted lately, with the client and the kind of answer.
        self._noted: set[Hashable] = set()
        self._zone = zone
        self._soa = soa
        self._version = version
        self._recent: dict[tuple[Question, bytes], Found] = {}
        self._recent_of: object = None
        self._by_rcode: defaultdict[int, int] = defaultdict(int)
        self.truncated = 0
        self.malformed = 0

    def answers_by_rcode(self) -> dict[str, int]:
        return {name: self._by_rcode[dns.rcode.from_text(name)] for name in _RCODES}

    def over_tcp(
        self, packet: bytes, own_address: bytes, client: str = ""
    ) -> bytes | None:
        """A ``Respond`` whose answers are as large as a message can be."""
        return self.over_udp(packet, own_address, client, MAX_TCP_BYTES)

    def over_udp(
        self, packet: bytes, own_address: bytes, client: str = "", max_bytes: int = 0
    ) -> bytes | None:
        """A ``Respond`` whose answers fit ``max_bytes``, or else the client's limit."""
        question = questions.read(packet)
        if question is None:
            self.malformed += 1
            return None
        if (version := self._version()) != self._recent_of:
            self._recent.clear()
            self._recent_of = version
        found = self._recent.get((question, own_address))
        if found is None:
            labels = self._zone.relative(question.labels)
            if question.refusal or labels is None:
                return self._message(packet, question, question.refusal or _REFUSED)
            if version is None:
                return self._message(packet, question, _SERVFAIL)
            found = self._zone.find(labels, question.type, own_address)
            self._remember(question, own_address, found)
        if (key := (question, client, type(found))) not in self._noted:
            self._note(question, client, key)
        room = (max_bytes or question.udp_bytes) - question.end - len(question.edns)
        if isinstance(found, RecordSet):
            return self._with_records(packet, question, found, room, not max_bytes)
        if found is Lack.UNKNOWN:
            return self._message(packet, question, _SERVFAIL)
        rcode = _NXDOMAIN if found is Lack.NO_NAME else _NOERROR
        if len(self._soa) > room:
            return self._message(packet, question, rcode, _AUTHORITATIVE)
        return self._message(
            packet, question, rcode, _AUTHORITATIVE, self._soa, authority=1
        )

    def _note(self, question: Question, client: str, key: Hashable) -> None:
        if len(question.labels) > questions.MAX_LABELS_REMEMBERED:
            return
        self._lookups.remember(self._noted, key)
        if question.type in TYPES:
            labels = self._zone.relative(question.labels) or ()
            for name in self._zone.services_in(labels):
                self._lookups.note((name, DNS, "", ""), client.removeprefix("::ffff:"))

    def _remember(self, question: Question, own_address: bytes, found: Found) -> None:
        if isinstance(found, RecordSet) and found.size_bytes <= MAX_RECENT_BYTES:
            if len(self._recent) >= MAX_RECENT:
                self._recent.clear()
            self._recent[question, own_address] = found

    def _with_records(
        self, packet: bytes, question: Question, found: RecordSet, room: int, udp: bool
    ) -> bytes:
        first = found.rotate()
        # A truncated answer is filled, too: HAProxy uses what it gets.
        answers, records = found.answers.take(first, room)
        flags, additional = _AUTHORITATIVE, 0
        if answers < found.answers.count:
            if udp and question.type == SRV and question.udp_bytes >= STEADY_BYTES:
                answers, records = found.answers.take(0, room)
            self.truncated += 1
            # Over TCP a client has nothing else to try, and some discard it with TC.
            flags |= _TRUNCATED if udp else 0
        elif targets := found.additional.count:
            # Clients ask for those that do not fit (RFC 2181, section 9).
            additional, more = found.additional.take(
                first % targets, room - len(records)
            )
            records += more
        return self._message(
            packet, question, _NOERROR, flags, records, answers, 0, additional
        )

    def _message(
        self,
        packet: bytes,
        question: Question,
        rcode: int,
        flags: int = 0,
        records: bytes = b"",
        answers: int = 0,
        authority: int = 0,
        additional: int = 0,
    ) -> bytes:
        self._by_rcode[rcode] += 1
        flags |= question.flags | rcode & _RCODE_IN_HEADER
        additional += bool(question.edns)
        header = _HEADER.pack(packet, flags, 1, answers, authority, additional)
        return header + packet[HEADER_BYTES : question.end] + records + question.edns
