"""Stands in for XSUAA: issues tokens that SAP's library accepts, and has its keys."""

import json
import ssl
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from urllib.parse import parse_qsl

import jwt
from cryptography.hazmat.primitives.asymmetric import rsa

from bench.launchers.certificates import Authority

APP = "logs!t17"
CLIENT = f"sb-{APP}"
# With the characters of XSUAA's secrets that a form must encode.
SECRET = "7f3c-51aa$Zm9v+YmFy_S3cr3t="
KEY_ID = "default-jwt-key"


class TokenServer(ThreadingHTTPServer):
    """One XSUAA instance with one client. Tests change its attributes."""

    def __init__(self, folder: Path, address: str, name: str) -> None:
        super().__init__((address, 0), _Handler)
        self.authority = Authority(folder, "sap")
        files = self.authority.issue("sap-server", dns=("localhost", name))
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(files.cert_file, files.key_file)
        self.tls.load_verify_locations(files.ca_file)
        self.tls.verify_mode = ssl.CERT_OPTIONAL
        self.socket = self.tls.wrap_socket(
            self.socket, server_side=True, do_handshake_on_connect=False
        )
        self.url = f"https://{name}:{self.server_port}"
        self.signing_key = rsa.generate_private_key(65537, 2048)
        self.secret = SECRET
        # As in xs-security.json.
        self.authorities: list[str] = []
        self.audience = APP
        self.lifetime_s = 43_200
        # The status, headers and body of every response to a client; None: it works.
        self.fault: tuple[int, dict[str, str], bytes] | None = None
        self.requests = 0
        self.issued: list[str] = []

    def handle_error(self, request, client_address) -> None:
        """Stay silent: tests make handshakes fail."""

    def service_key(self) -> dict[str, str]:
        """Return the key as the BTP cockpit shows it."""
        return {
            "clientid": CLIENT,
            "clientsecret": self.secret,
            "credential-type": "binding-secret",
            "uaadomain": f"localhost:{self.server_port}",
            "url": self.url,
            "xsappname": APP,
        }

    def x509_key(self) -> dict[str, str]:
        """Return a key with a certificate. Only its certurl leads to this server."""
        files = self.authority.issue("client", common_name=CLIENT)
        return {
            "clientid": CLIENT,
            "credential-type": "x509",
            "certificate": files.cert_file.read_text(),
            "key": files.key_file.read_text(),
            "certurl": self.url,
            "url": f"{self.url}/without-certificates",
        }

    def token(self, authorities: list[str], audience: str = APP) -> str:
        """Return a signed token with these scopes."""
        scopes = [each.replace("$XSAPPNAME", audience) for each in authorities]
        claims = {
            "jti": str(len(self.issued)),
            "cid": f"sb-{audience}",
            "azp": f"sb-{audience}",
            "aud": ["uaa", audience],
            "grant_type": "client_credentials",
            "scope": ["uaa.resource", *scopes],
            "zid": "subaccount",
            "ext_attr": {"enhancer": "XSUAA"},
            "exp": int(time.time()) + 1 + self.lifetime_s,
        }
        return jwt.encode(
            claims, jwt.Key.load(self.signing_key, "RS256"), headers={"kid": KEY_ID}
        )


class _Handler(BaseHTTPRequestHandler):
    server: TokenServer

    def do_GET(self) -> None:
        public = self.server.signing_key.public_key()
        key = jwt.algorithms.RSAAlgorithm.to_jwk(public, as_dict=True)
        self._json(200, {"keys": [key | {"kid": KEY_ID, "alg": "RS256", "use": "sig"}]})

    def do_POST(self) -> None:
        server = self.server
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        form = dict(parse_qsl(body))
        server.requests += 1
        proof = form.pop("client_secret", None)
        is_proven = proof == server.secret if proof else self.connection.getpeercert()
        wanted = {"grant_type": "client_credentials", "client_id": CLIENT}
        if fault := server.fault:
            self._send(*fault)
        elif self.path != "/oauth/token":
            self._json(404, {"error": "not_found"})
        elif form != wanted or not is_proven:
            # As a careless server might, it repeats the request.
            self._json(401, {"error": "invalid_client", "got": [body, proof]})
        else:
            token = server.token(server.authorities, server.audience)
            server.issued.append(token)
            self._json(200, {"access_token": token, "expires_in": server.lifetime_s})

    def _json(self, status: int, content: object) -> None:
        headers = {"Content-Type": "application/json"}
        self._send(status, headers, json.dumps(content).encode())

    def _send(self, status: int, headers: dict[str, str], body: bytes) -> None:
        self.send_response(status)
        for name, value in (headers | {"Content-Length": str(len(body))}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        """Log nothing."""


@contextmanager
def token_server(
    folder: Path, *, address: str = "127.0.0.1", name: str = "localhost"
) -> Iterator[TokenServer]:
    """Run it with https. Its certificate authority is written into ``folder``."""
    with TokenServer(folder, address, name) as server:
        thread = Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()
