"""A caller and an instance that send given bytes, and note what arrives.

They use no HTTP library, as one would repair or refuse the unusual messages.
"""

import hashlib
import queue
import socket
import threading
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from socketserver import ThreadingTCPServer

from bench.launchers.http import TIMEOUT_S
from bench.launchers.ports import LOOPBACK

CHUNKED = "Transfer-Encoding: chunked"
CLOSE = "Connection: close"
BROKEN = "(broken off)"
_FRAMING = ("content-length", "transfer-encoding")


def message(line, *headers, body=None):
    """Each character is one byte. An unframed body gets a `Content-Length`."""
    is_framed = any(one.lower().startswith(_FRAMING) for one in headers)
    if body is not None and not is_framed:
        headers = (*headers, f"Content-Length: {len(body)}")
    return "\r\n".join((line, *headers, "", body or ""))


def request(line="GET /", *headers, body=None, version="1.1"):
    return message(f"{line} HTTP/{version}", "Host: {host}", *headers, body=body)


def response(status="200 OK", *headers, body="ok", version="1.1"):
    return message(f"HTTP/{version} {status}", *headers, body=body)


def chunks(*pieces, end="0\r\n\r\n"):
    return "".join(f"{len(one):x}\r\n{one}\r\n" for one in pieces) + end


class Peer:
    """One end of a connection. Reading past its end raises EOFError."""

    def __init__(self, own):
        own.settimeout(TIMEOUT_S)
        own.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket, self._file = own, own.makefile("rb")

    def close(self):
        self._file.close()
        self.socket.close()

    def send(self, text):
        with suppress(ConnectionError):  # The refusal can still be read.
            self.socket.sendall(text.encode("latin-1"))

    def read(self, size=-1):
        data = self._file.read(size)
        if len(data) < size:
            raise EOFError
        return data.decode("latin-1")

    def line(self):
        data = self._file.readline()
        if not data.endswith(b"\r\n"):
            raise EOFError
        return data[:-2].decode("latin-1")

    def fields(self):
        """Return the headers by their spelling; repeated ones have several lines."""
        found = {}
        for line in iter(self.line, ""):
            name, _, value = line.partition(":")
            found.setdefault(name, []).append(value.strip(" \t"))
        return {name: "\n".join(values) for name, values in found.items()}

    def head(self, line=""):
        """``line`` is its first line, if that has been read."""
        words, fields = (line or self.line()).split(" ", 2), self.fields()
        headers = {name.lower(): value for name, value in fields.items()}
        if spelled := [name for name in fields if name.lower() == "soapaction"]:
            headers["spelling"] = spelled[0]
        return words, headers

    def chunk(self):
        piece = self.read(int(self.line().partition(";")[0], 16))
        assert not piece or not self.line()
        return piece

    def body(self, headers, unframed_size):
        try:
            if "transfer-encoding" in headers:
                body = "".join(iter(self.chunk, ""))
                return {"body": body, "trailers": self.fields() or None}
            size = headers.get("content-length", str(unframed_size))
            return {"body": self.read(int(size.split()[0]))}
        except EOFError, ConnectionError:
            return {"body": BROKEN}

    def response(self, method="GET"):
        interim = []
        while True:
            (version, status, *reason), headers = self.head()
            if int(status) >= 200:
                break
            interim.append(f"{status} {headers.get('link', '')}".strip())
        seen = headers | {"status": int(status), "interim": interim or None}
        seen |= {"reason": "".join(reason), "version": version}
        has_body = method != "HEAD" and status not in ("204", "304")
        return seen | (self.body(headers, -1) if has_body else {})


class Instance(ThreadingTCPServer):
    """Sends its `responses` in turn, and then plain ones."""

    def __init__(self, host=LOOPBACK, tls=None):
        super().__init__((LOOPBACK, 0), None)
        self.port = self.server_address[1]
        self.address, self.tls = f"{host}:{self.port}", tls
        self.responses, self.requests = [], []
        # The connections of requests for /dialogue, which the test serves itself.
        self.handed_over = queue.Queue()
        threading.Thread(target=self.serve_forever, args=(0.05,)).start()

    def server_close(self):
        self.shutdown()
        super().server_close()

    def finish_request(self, own, _address):
        if self.tls:
            own = self.tls.wrap_socket(
                own, server_side=True, do_handshake_on_connect=False
            )
        with closing(Peer(own)) as peer, suppress(EOFError, OSError):
            while self._serve(peer):
                pass

    def _serve(self, peer):
        peer.socket.settimeout(None)  # Idle connections end with their proxy.
        (method, target, _), headers = peer.head(peer.line())  # It may be empty.
        peer.socket.settimeout(TIMEOUT_S)
        if target == "/dialogue":
            self.handed_over.put((peer, headers, done := threading.Event()))
            done.wait(4 * TIMEOUT_S)
            return False
        if "expect" in headers:
            peer.send(response("100 Continue", body=None))
        seen = headers | {"method": method, "target": target} | peer.body(headers, 0)
        if seen["body"] == BROKEN:
            return False
        self.requests.append(seen)
        text = self.responses.pop(0) if self.responses else response()
        text = text.replace("{address}", self.address)
        peer.send(text.replace("{instance}", headers.get("host", "")))
        return text.startswith("HTTP/1.1") and CLOSE not in text


@dataclass
class Way:
    """How a caller reaches the instance."""

    name: str
    instance: Instance
    port: int
    host: str
    prefix: str = ""

    def connect(self):
        return closing(Peer(socket.create_connection((LOOPBACK, self.port))))

    def addressed(self, text):
        line, end, rest = text.partition("\r\n")
        line = line.replace(" /", f" {self.prefix}/", 1)
        line = line.replace("//{host}", "//{host}" + self.prefix)
        line = line.replace("{address}", self.instance.address)
        return (line + end + rest).replace("{host}", self.host)

    @contextmanager
    def dialogue(self, method, *headers):
        """Yield both ends, and the headers that have reached the instance."""
        with self.connect() as caller:
            caller.send(self.addressed(request(f"{method} /dialogue", *headers)))
            server, arrived, done = self.instance.handed_over.get(timeout=TIMEOUT_S)
            try:
                yield caller, server, arrived
            finally:
                server.close()
                done.set()

    def play(self, sent, *responses):
        """Return what the instance sees, as `>name`, and the caller, as `<name`."""
        instance = self.instance
        instance.responses, instance.requests = list(responses), []
        with self.connect() as caller:
            caller.send(self.addressed(sent))
            try:
                got = caller.response(sent.partition(" ")[0])
            except EOFError, ConnectionError:
                got = {"body": BROKEN}
            arrived, instance.responses = instance.requests[:], []
            is_open = got.pop("version", "") == "HTTP/1.1" and CLOSE not in sent
            is_open &= got.pop("connection", "") != "close"
            if is_open and got.get("body") != BROKEN:
                self._expect_clean(caller)
        facts = {f"<{name}": value for name, value in got.items()}
        for one in arrived:
            facts |= {f">{name}": value for name, value in one.items()}
        facts["tries"] = len(arrived)
        return {name: self._short(value) for name, value in facts.items()}

    def _expect_clean(self, caller):
        """No byte of an exchange may be left for the next one, on either connection."""
        self.instance.requests = []
        caller.send(self.addressed(request("POST /next", body="next")))
        got = caller.response()
        assert (got["version"], got["status"], got["body"]) == ("HTTP/1.1", 200, "ok")
        seen = [(one["method"], one["body"]) for one in self.instance.requests]
        assert seen == [("POST", "next")]

    def _short(self, value):
        if not isinstance(value, str):
            return value
        if len(value) > 300:
            return f"{len(value)} bytes, {hashlib.sha256(value.encode()).hexdigest()}"
        own = self.instance.address
        return value.replace(self.host, "{host}").replace(own, "{instance}")
