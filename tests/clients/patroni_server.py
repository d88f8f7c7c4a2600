"""Patroni with its PostgreSQL on loopback, and a client that keeps writing to it."""

import os
import signal
import subprocess
import sys
from contextlib import suppress
from typing import NamedTuple

import yaml

from bench.launchers.http import try_ask
from bench.launchers.ports import LOOPBACK
from bench.launchers.programs import END_S
from bench.launchers.waiting import wait_until
from tests.clients.lock_site import LockSite
from tests.clients.running import SOURCES, installed

# Patroni takes no shorter ttl, and wants loop_wait + 2 * retry_timeout to fit into it.
# With this long retry_timeout, a cut-off primary takes writes for over half of the ttl.
TIMES = {"ttl": 20, "loop_wait": 2, "retry_timeout": 9}
# PostgreSQL refuses to run as root. In this namespace it is another user, and can still
# read the test's files, wherever they are.
NOT_AS_ROOT = ("unshare", "--map-user=65534", "--map-group=65534")
# initdb is slow on a busy machine.
START_S = 120.0
# A loop in which Patroni has found everything in order.
QUIET_LOOP = "no action. I am"


class Try(NamedTuple):
    began_s: float
    ended_s: float
    is_written: bool


class PatroniServer:
    def __init__(self, site: LockSite, name: str, url: str, **consul: object) -> None:
        """Start it. ``consul`` has further settings for that section."""
        self.name, self.port, api_port = name, site.ports.take(), site.ports.take()
        self._site, self._api_url = site, f"http://{LOOPBACK}:{api_port}"
        self._programs = installed("postgresql") / "bin"
        self._python = {"PYTHONPATH": str(installed("patroni"))}
        self._data, self._file = site.folder / name, site.folder / f"{name}.yaml"
        self._tries = site.folder / f"{name}.tries"
        self._address = f"postgresql://postgres@{LOOPBACK}:{self.port}/postgres"
        settings = yaml.safe_load(site.snippet("Patroni", "yaml", url))
        settings["consul"] |= {"service_check_interval": "1s", **consul}
        self._file.write_text(yaml.safe_dump(settings | self._own_settings(api_port)))
        site.at_end(self._end_postgresql)
        user = NOT_AS_ROOT if os.geteuid() == 0 else ()
        self.program = site.run(
            *user, sys.executable, "-m", "patroni", self._file, **self._python
        )

    def _own_settings(self, api_port: int) -> dict[str, object]:
        api, address = f"{LOOPBACK}:{api_port}", f"{LOOPBACK}:{self.port}"
        small = {"unix_socket_directories": "", "shared_buffers": "1MB", "fsync": "off"}
        return {
            "name": self.name,
            "restapi": {"listen": api, "connect_address": api},
            "bootstrap": {"dcs": TIMES, "initdb": [{"auth": "trust"}, "no-sync"]},
            "watchdog": {"mode": "off"},
            "postgresql": {
                "listen": address,
                "connect_address": address,
                "data_dir": str(self._data),
                "bin_dir": str(self._programs),
                "pgpass": str(self._data.with_suffix(".pgpass")),
                "parameters": small,
                "basebackup": ["no-sync", {"checkpoint": "fast"}],
                "authentication": {
                    "superuser": {"username": "postgres"},
                    "replication": {"username": "replicator"},
                },
            },
        }

    def _end_postgresql(self) -> None:
        """It outlives Patroni."""
        with suppress(FileNotFoundError, ProcessLookupError):
            pid = int((self._data / "postmaster.pid").read_text().split()[0])
            os.kill(abs(pid), signal.SIGQUIT)  # It is negative during initdb.

    def expect_role(self, role: str) -> None:
        def has_role() -> bool:
            self.program.assert_running()
            reply = try_ask(self._api_url, f"/{role}")
            return reply is not None and reply.status == 200

        wait_until(has_role, f"{self.name} as {role}", deadline_s=START_S)

    def expect_quiet_loops(self, count: int) -> None:
        def loops() -> int:
            return self.program.log.read_text().count(QUIET_LOOP)

        wanted = loops() + count
        wait_until(lambda: loops() >= wanted, f"{count} quiet loops of {self.name}")

    def sql(self, statement: str) -> str:
        psql = (self._programs / "psql", "-XAtc", statement, self._address)
        return subprocess.check_output(psql, env={}, text=True, timeout=END_S).strip()

    def patronictl(self, *arguments: str, token: str) -> str:
        script = installed("patroni") / "bin" / "patronictl"
        return subprocess.check_output(
            (sys.executable, script, "-c", self._file, *arguments),
            env=self._python | {"PATRONI_CONSUL_TOKEN": token},
            text=True,
            timeout=END_S,
        )

    def start_writer(self) -> None:
        self._tries.touch()
        writer = (sys.executable, SOURCES / "locks" / "write_rows.py")
        self._site.run(*writer, self._address, self._tries, **self._python)
        wait_until(lambda: bool(self.tries), f"a try to write to {self.name}")

    @property
    def tries(self) -> list[Try]:
        lines = map(str.split, self._tries.read_text().split("\n")[:-1])
        return [Try(float(a), float(b), written == "1") for a, b, written in lines]

    @property
    def writes(self) -> list[Try]:
        return [one for one in self.tries if one.is_written]
