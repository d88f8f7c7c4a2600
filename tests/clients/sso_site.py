"""Three replicas with TLS and tokens, and the OpenID provider of their people."""

import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
import requests

from bench.launchers.certificates import Authority
from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask, try_ask
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.replica import environment
from bench.launchers.waiting import wait_until
from registry.commands.login.browser import REDIRECT_URI
from registry.http.access import token_file
from tests.clients.running import installed
from tests.support.pages import TOP

PAGE = TOP / "docs/operations/single-sign-on.md"
ADMIN, _ADMIN_DIGEST = token_file.mint()
ALICE = "company~alice@example.com"
COMMAND = (sys.executable, "-m", "registry")


def person(name, *groups):
    return {"preferred_username": f"{name}@example.com", "groups": groups}


USUAL = {
    # Each one's claims, by the name to log in with. Others cannot renew their login.
    "people": {"alice": person("alice", "staff", "team-shop")},
    # The lifetime of ID tokens, and whether there are refresh tokens.
    "life_s": 600,
    "renews": True,
    # It drops each connection.
    "is_down": False,
    # It puts these claims into ID tokens, or signs them with an unpublished key.
    "wrong_claims": {},
    "has_wrong_key": False,
}
LATER_S = time.time() + 86_400
# What the provider gets wrong, and a pattern for what the person then reads.
FAULTS = {
    "nonce": ({"wrong_claims": {"nonce": "other"}}, "nonce"),
    "issuer": ({"wrong_claims": {"iss": "https://other.invalid"}}, r"\biss\b"),
    "audience": ({"wrong_claims": {"aud": "other"}}, "audience"),
    "signature": ({"has_wrong_key": True}, "signature is wrong"),
    "clock": ({"wrong_claims": {"iat": LATER_S, "exp": LATER_S + 600}}, "the clocks"),
    "group": ({"people": {"alice": person("alice", "guests")}}, "token: 'guests'"),
    "size": (
        {"people": {"alice": person("alice", *(f"{n:036}" for n in range(200)))}},
        "too many groups for the token",
    ),
}


class SsoSite:
    def __init__(self, folder: Path, stack: ExitStack) -> None:
        program = installed("oidc") / "provider.js"
        self._control, self.authority = folder / "control.json", Authority(folder)
        tls = self.authority.issue("all", dns=("localhost",), ips=(LOOPBACK,))
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        patch.setenv("SSL_CERT_FILE", str(self.authority.ca_file))
        ports = ReservedPorts()
        stack.callback(ports.close)
        port, tokens = ports.take(), folder / "tokens.toml"
        self.issuer = f"https://{LOOPBACK}:{port}"
        tokens.write_text(self._tokens())
        self.settings = {
            # The test itself trusts the CA by this variable, but no replica may.
            "SSL_CERT_FILE": os.devnull,
            "SERVICE_REGISTRY_TOKENS_FILE": str(tokens),
            "SERVICE_REGISTRY_TLS_CERT_FILE": str(tls.cert_file),
            "SERVICE_REGISTRY_TLS_KEY_FILE": str(tls.key_file),
        }
        self.cluster = stack.enter_context(
            process_cluster(folder, settings=lambda _: self.settings, start=False)
        )
        for replica in self.cluster:
            replica.url = replica.url.replace("http:", "https:")
            replica.headers = {"Authorization": f"Bearer {ADMIN}"}
        self.urls = [replica.url for replica in self.cluster]
        self.set()
        redirects = [REDIRECT_URI, *(f"{url}/" for url in self.urls)]
        files = tls.cert_file, tls.key_file, self._control
        log = stack.enter_context((folder / "provider.log").open("w"))
        command = ["node", program, str(port), *files, *redirects]
        provider = subprocess.Popen(command, stdout=log, stderr=log)
        stack.enter_context(provider)
        stack.callback(provider.kill)
        wait_until(lambda: try_ask(self.issuer, "/jwks") is not None, "the provider")
        self.cluster.start()
        for name in ("shop", "billing"):
            instance = {"host": "10.0.0.1", "port": 80, "ttl_seconds": 0}
            self.ask("/register", "POST", instance | {"name": name, "service_id": name})
        self.admin(*self._block("bash", "token create").split()[1:])

    def _block(self, language, text):
        blocks = re.findall(rf"```{language}\n(.*?)```", PAGE.read_text(), re.DOTALL)
        return next(one for one in blocks if text in one).replace("'", "")

    def _tokens(self):
        """The manual's file, with this provider's address and CA."""
        url = f'url = "{self.issuer}"\nca_file = "{self.authority.ca_file}"'
        manual = re.sub(r'url = ".*?"', url, self._block("toml", "[[issuer]]"))
        admin = token_file.entry("ops", {}, admin=True, backup=True) % _ADMIN_DIGEST
        return manual + admin

    def set(self, **changes):
        """Let the provider differ from USUAL in these fields only."""
        new = self._control.with_suffix(".new")
        new.write_text(json.dumps(USUAL | changes))
        new.replace(self._control)

    def ask(self, path, method="GET", body=None):
        """Send a request as the administrator."""
        headers = {"Authorization": f"Bearer {ADMIN}"}
        reply = ask(self.urls[0], path, method=method, body=body, headers=headers)
        assert reply.status < 300, reply.body
        return reply.json

    def environment(self, **settings):
        """A person's terminal. Only the setting names the certificate authority."""
        own = {
            "SERVICE_REGISTRY_URL": ",".join(self.urls),
            "SERVICE_REGISTRY_CA_FILE": str(self.authority.ca_file),
        }
        left_out = ("SSL_CERT_FILE", "BROWSER", "DISPLAY", "WAYLAND_DISPLAY")
        usual = {
            name: value
            for name, value in environment(own).items()
            if name not in left_out and not name.lower().endswith("_proxy")
        }
        return usual | settings

    def start(self, *arguments, **settings):
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        env = self.environment(**settings)
        return subprocess.Popen((*COMMAND, *arguments), env=env, text=True, **pipes)

    def run(self, *arguments, **settings):
        with self.start(*arguments, **settings) as process:
            return ended(process)

    def admin(self, *arguments):
        done = self.run(*arguments, SERVICE_REGISTRY_TOKEN=ADMIN)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def refusals(self):
        return self.ask("/audit?kind=refusal")["records"]

    def history(self):
        return json.dumps(self.ask("/services/shop/history?consistent"))

    def set_policy(self, strategy):
        with self.start("policy", "shop", "set", "-") as process:
            return ended(process, json.dumps({"balancing": {"policy": strategy}}))

    def log_in(self, name="alice", change=lambda address: address):
        """Run `registry login` as over ssh: paste the address that does not load."""
        with self.start("login") as process:
            address = self.redirect_for(name, printed_url(process))
            return ended(process, f"{change(address)}\n")

    def redirect_for(self, name, url):
        """Fill in the provider's form, and return where it sends the browser."""
        with requests.Session() as session:
            session.trust_env, session.verify = False, str(self.authority.ca_file)
            url = session.get(url, timeout=20).url
            form = {"prompt": "login", "login": name, "password": "any"}
            response = session.post(url, form, allow_redirects=False, timeout=20)
            url = response.headers["Location"]
            response = session.get(url, allow_redirects=False, timeout=20)
            return response.headers["Location"]


def printed_url(process):
    lines = []
    for line in process.stderr:
        if line.startswith("https://"):
            return line.strip()
        lines.append(line)
    raise AssertionError(f"no address was printed: {lines}")


def ended(process, typed=""):
    try:
        output = process.communicate(typed, timeout=60)
    finally:
        process.kill()
    return subprocess.CompletedProcess(process.args, process.returncode, *output)


@contextmanager
def sso_site(folder: Path) -> Iterator[SsoSite]:
    with ExitStack() as stack:
        yield SsoSite(folder, stack)
