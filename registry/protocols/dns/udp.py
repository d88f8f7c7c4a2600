"""DNS over UDP, for a limited time in each iteration of the event loop.

During a flood of queries, the kernel drops the packets that do not fit into the
socket's buffer, and Raft still gets its share of the event loop.
"""

import asyncio
import socket
from contextlib import suppress
from time import perf_counter

from registry.protocols.dns.questions import MAX_QUESTION_BYTES
from registry.protocols.dns.responder import Respond
from registry.protocols.host_addresses import packed_address

# How long to spend on answers in one iteration of the event loop. This is separate from
# the pacer's budget, because answers are quick and must not wait behind long background
# work.
TURN_S = 0.001
# The socket's receive buffer. It holds bursts of queries, and the queries that arrive
# while the event loop is busy. The operating system may cap the size.
RECEIVE_BUFFER_BYTES = 1024**2

_PKTINFO_BYTES = socket.CMSG_SPACE(20)
_ANY_INTERFACE = bytes(4)
_MAPPED = bytes(10) + b"\xff\xff"
_LINK_LOCAL = b"\xfe\x80"


class UdpServer:
    """Serves DNS on a bound socket, and takes ownership of that socket."""

    def __init__(self, sock: socket.socket, respond: Respond) -> None:
        self._socket = sock
        self._respond = respond
        self._address = packed_address(sock.getsockname()[0]) or b""
        self._answer = self._answer_one
        if not any(self._address):
            self._answer = self._answer_from_asked_address
            if sock.family == socket.AF_INET:
                sock.setsockopt(socket.IPPROTO_IP, socket.IP_PKTINFO, 1)
            else:
                sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
        with suppress(OSError):
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(sock.fileno(), self._answer_some)

    def close(self) -> None:
        self._loop.remove_reader(self._socket.fileno())
        self._socket.close()

    def _answer_some(self) -> None:
        until_s = perf_counter() + TURN_S
        try:
            self._answer()
            while perf_counter() < until_s:
                self._answer()
        except OSError:
            # Either no packet is left to read, or sending failed and the client will
            # retry.
            return

    def _answer_one(self) -> None:
        # Read one byte more than the limit, so that an oversized packet is detected.
        packet, client = self._socket.recvfrom(MAX_QUESTION_BYTES + 1)
        answer = self._respond(packet, self._address, client[0])
        if answer is not None:
            self._socket.sendto(answer, client)

    def _answer_from_asked_address(self) -> None:
        """Answer from the address that the query was sent to.

        A socket bound to a wildcard needs this: clients ignore answers from other
        addresses.
        """
        packet, controls, _, client = self._socket.recvmsg(
            MAX_QUESTION_BYTES + 1, _PKTINFO_BYTES
        )
        address, source = b"", []
        for level, kind, info in controls:
            if level == socket.IPPROTO_IP:
                # IPv4: `info` is a C struct `in_pktinfo`. It has three fields of 4
                # bytes: the interface, the source address to use for sending, and the
                # address that the query was sent to.
                address = info[8:12]
                source.append((level, kind, _ANY_INTERFACE + address + address))
            else:
                # IPv6: `info` is a C struct `in6_pktinfo`. It has the address that the
                # query was sent to (16 bytes), and then the interface. For a link-local
                # address, the answer must leave through that interface. Otherwise any
                # interface will do.
                asked = info[:16]
                address = asked.removeprefix(_MAPPED)
                interface = info[16:] if asked[:2] == _LINK_LOCAL else _ANY_INTERFACE
                source.append((level, kind, asked + interface))
        answer = self._respond(packet, address, client[0])
        if answer is not None:
            self._socket.sendmsg((answer,), source, 0, client)
