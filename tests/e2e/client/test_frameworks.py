"""The recipes of docs/guides/frameworks.md, with real gunicorn and a real replica."""

import os
import re
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK, reserved_port
from bench.launchers.replica import environment
from bench.launchers.waiting import MAX_WAIT_S, wait_for, wait_until
from registry.client import Registry
from registry.support.names.addresses import host_port
from tests.support.fakes.web_server import HANG_UP, web_server
from tests.support.pages import TOP, block_with, blocks, replaced

pytestmark = [pytest.mark.e2e, pytest.mark.before_release]

PAGE = "docs/guides/frameworks.md"
FLASK, DJANGO = "app:app", "mysite.wsgi"
# A signal that reaches a worker before this hook can get lost.
SAYS_READY = "post_worker_init = lambda worker: worker.log.info(f'Ready {worker.pid}.')"


class Site:
    """The page's files in a folder, with a name and a port of their own."""

    def __init__(self, folder: Path, registry: str) -> None:
        self.folder, self.registry = folder, registry
        self.port = reserved_port()
        self.name = f"shop-{self.port}"
        self.url = f"http://{LOOPBACK}:{self.port}"
        self.settings = {
            "SERVICE_REGISTRY_URL": registry,
            "PYTHONPATH": str(TOP),
            # For gunicorn's control socket.
            "HOME": str(folder),
            "XDG_RUNTIME_DIR": str(folder),
        }
        self.run("-m django startproject mysite .")
        for text in blocks("python", PAGE):
            if file := re.match(r"# (\S+\.py)", text):
                text = text.replace("9000", str(self.port))
                text = text.replace('"shop"', f'"{self.name}"')
                # The replica stands for the warehouse.
                self.add(file[1], text.replace("warehouse/stock", "warehouse/health"))
        self.add("gunicorn.conf.py", SAYS_READY)

    def add(self, file: str, text: str) -> None:
        with (self.folder / file).open("a") as out:
            out.write(f"{text}\n")

    def add_option(self, option: str) -> None:
        file = self.folder / "gunicorn.conf.py"
        file.write_text(replaced(file.read_text(), {"health_e": f"{option}, health_e"}))

    @contextmanager
    def running(self, command: str) -> Iterator[subprocess.Popen[bytes]]:
        with (self.folder / "log").open("ab") as log:
            process = subprocess.Popen(
                [sys.executable, *command.split()],
                cwd=self.folder,
                env=environment(self.settings),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        try:
            yield process
        except Exception as error:
            error.add_note(self.log())
            raise
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    def run(self, command: str, *, code: int = 0) -> None:
        with self.running(command) as process:
            assert process.wait(MAX_WAIT_S) == code

    def log(self) -> str:
        return (self.folder / "log").read_text()

    def workers(self, count: int) -> list[int]:
        wait_until(lambda: self.log().count("Ready ") >= count, f"worker {count}")
        return [int(pid) for pid in re.findall(r"Ready (\d+)\.", self.log())]

    def read(self, path: str, field: str) -> list[dict[str, object]]:
        path = f"/services/{self.name}{path}"
        reply = ask(self.registry, path, headers={"X-Registry-Caller": "-"})
        return reply.json.get(field, [])

    def listed(self) -> list[dict[str, object]]:
        return self.read("", "instances")

    def wait_listed(self) -> dict[str, object]:
        [one] = wait_for(lambda: self.listed() or None, "the listing")
        return one

    def wait_registered(self, times: int) -> None:
        wait_until(lambda: self.log().count("is registered") >= times, "a registration")

    def causes(self) -> list[object]:
        return [one["cause"] for one in reversed(self.read("/history", "history"))]


def gunicorn(app: str, options: str = "") -> str:
    return f"-m {block_with('bash', app, PAGE)} {options}"


@pytest.fixture(scope="module")
def registry(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with process_cluster(tmp_path_factory.mktemp("frameworks"), size=1) as cluster:
        [url] = cluster.urls
        with Registry(url) as client:
            client.register("warehouse", LOOPBACK, int(url.rpartition(":")[2]), ttl_s=0)
        yield url


@pytest.fixture
def site(tmp_path: Path, registry: str) -> Site:
    return Site(tmp_path, registry)


@pytest.mark.parametrize(
    ("app", "options"),
    [
        (FLASK, ""),
        (DJANGO, "--preload"),
        pytest.param(FLASK, "--preload", marks=pytest.mark.before_release),
        pytest.param(DJANGO, "", marks=pytest.mark.before_release),
    ],
)
def test_one_instance_is_listed_while_workers_come_and_go(
    site: Site, app: str, options: str
) -> None:
    # With --preload, the master then has the library's thread when it forks.
    site.add("app.py", "stock()")
    site.add("mysite/wsgi.py", "from mysite.urls import stock; stock(None)")
    with site.running(gunicorn(app, f"{options} --max-requests 8")) as master:
        assert site.wait_listed()["port"] == site.port
        os.kill(site.workers(3)[0], signal.SIGKILL)
        site.workers(4)
        master.send_signal(signal.SIGHUP)
        site.workers(7)
        master.send_signal(signal.SIGTTOU)
        assert {ask(site.url, "/stock").status for _ in range(32)} == {200}
        site.workers(8)
        assert ask(site.url, "/health").status == 200
        assert site.causes() == ["registered"]
        path = "/services/warehouse/callers"
        wait_until(
            lambda: site.name.encode() in ask(site.registry, path).body, "a name"
        )

        master.terminate()
        assert master.wait(MAX_WAIT_S) == 0
        assert site.causes() == ["registered", "deregistered"]
        assert "Traceback" not in site.log()


def test_workers_answer_from_before_the_listing_until_after_it(site: Site) -> None:
    site.add_option("drain_s=600")
    # The application loads until the helper has connected to see if it is ready.
    site.add(
        "gunicorn.conf.py",
        "import os, select, time\n"
        "def post_fork(server, worker):\n"
        "    select.select(worker.sockets, [], [])\n"
        "    worker.log.info('Loading')\n"
        "    while not os.path.exists('loaded'): time.sleep(0.01)",
    )
    with site.running(gunicorn(FLASK, "--workers 1 --max-requests 1")) as master:
        wait_until(lambda: "Loading" in site.log(), "a connection")
        assert site.causes() == []
        site.add("loaded", "")
        site.wait_listed()
        master.terminate()
        wait_until(lambda: not site.listed(), "the end of the listing")

        # The second call needs a new worker.
        assert [ask(site.url, "/stock").status for _ in range(2)] == [200, 200]


def test_a_stop_drains_even_if_the_registration_has_no_answer_yet(site: Site) -> None:
    """Callers may know the instance before it knows that it is listed."""
    registered, left = threading.Event(), threading.Event()

    def answer(method: str, path: str, body: bytes) -> tuple[int, str]:
        if path == "/register":
            registered.set()
            left.wait(MAX_WAIT_S)
            return HANG_UP
        if method == "DELETE":
            left.set()
        return 200, "{}"

    with web_server(answer) as url:
        site.add_option(f"urls={url!r}, host={LOOPBACK!r}, drain_s=600")
        with site.running(gunicorn(FLASK, "--workers 1 --max-requests 1")) as master:
            assert registered.wait(MAX_WAIT_S)
            master.terminate()
            assert left.wait(MAX_WAIT_S)

            # Each call needs a new worker, and so a turn of the master's loop.
            assert [ask(site.url, "/health").status for _ in range(4)] == [200] * 4


def test_hup_brings_new_options_and_a_killed_master_is_a_crash(site: Site) -> None:
    with site.running(gunicorn(FLASK, "--workers 1")) as master:
        site.wait_listed()
        site.add_option("version='2'")
        master.send_signal(signal.SIGHUP)
        wait_until(lambda: site.listed()[0].get("version") == "2", "the new version")
        master.kill()
        wait_until(lambda: not site.listed(), "the end of the listing")

        assert site.causes()[-1] == "crashed: the master process was killed"


def test_hup_keeps_an_instance_with_its_own_id_listed(site: Site) -> None:
    site.add_option(f"service_id={site.name!r}")
    with site.running(gunicorn(FLASK, "--workers 1")) as master:
        for count, option in enumerate(("version='2'", "zone='b'"), 1):
            site.workers(count)
            site.wait_registered(count)
            site.add_option(option)
            master.send_signal(signal.SIGHUP)
        site.workers(3)
        site.wait_registered(3)
        assert "deregistered" not in site.causes()

        master.terminate()
        master.wait(MAX_WAIT_S)
        assert not site.listed()


@pytest.mark.parametrize(
    ("stopped", "how"),
    [("1", signal.SIGTERM), ("2", signal.SIGTERM), ("2", signal.SIGKILL)],
)
def test_after_usr2_only_the_last_master_deregisters_a_shared_id(
    site: Site, stopped: str, how: int
) -> None:
    with two_masters(site) as masters:
        os.kill(masters.pop(stopped), how)
        [(version, last)] = masters.items()
        if stopped == "1":
            wait_until(lambda: "promoted" in site.log(), "the old master's end")
        else:
            site.wait_registered(3)
        assert set(site.causes()) == {"registered"}
        assert [one["version"] for one in site.listed()] == [version]

        os.kill(last, signal.SIGTERM)
        wait_until(lambda: "deregistered" in site.causes(), "the deregistration")


def test_two_masters_that_stop_together_deregister(site: Site) -> None:
    with two_masters(site) as masters:
        for pid in masters.values():
            os.kill(pid, signal.SIGQUIT)
        wait_until(lambda: "deregistered" in site.causes(), "the deregistration")


@contextmanager
def two_masters(site: Site) -> Iterator[dict[str, int]]:
    """Yield the pids of the old and the new master, by their versions."""
    site.add_option(f"service_id={site.name!r}, version=open('version').read()")
    (site.folder / "version").write_text("1")
    # USR2 runs gunicorn/__main__.py, whose folder would hide the standard `http`.
    site.settings["PYTHONSAFEPATH"] = "1"
    with site.running(gunicorn(FLASK, "--workers 1")) as old:
        site.wait_registered(1)
        (site.folder / "version").write_text("2")
        old.send_signal(signal.SIGUSR2)
        site.wait_registered(2)
        site.workers(2)
        new = re.findall(r"Listening at: .* \((\d+)\)", site.log())[-1]
        yield {"1": old.pid, "2": int(new)}


def test_a_killed_helper_is_replaced_and_leaves_no_registration(site: Site) -> None:
    with site.running(gunicorn(FLASK, "--workers 1")) as master:
        wait_until(lambda: "is registered" in site.log(), "the registration")
        children = subprocess.check_output(["pgrep", "-P", str(master.pid)]).split()
        [helper] = set(map(int, children)) - set(site.workers(1))
        os.kill(helper, signal.SIGKILL)
        wait_until(lambda: site.log().count("is registered") == 2, "a new helper")
        master.terminate()
        master.wait(MAX_WAIT_S)

        assert site.causes() == ["registered", "deregistered"]


def test_a_refused_registration_stops_gunicorn(site: Site) -> None:
    site.add_option("weight=-1")
    site.run(gunicorn(FLASK, "--workers 1"), code=1)

    assert re.search("is refused: .*weight", site.log())


def test_commands_of_the_frameworks_register_nothing(site: Site) -> None:
    site.run("manage.py migrate")
    site.run("-m flask shell")

    assert site.causes() == []


def test_django_accepts_the_addresses_of_its_machine_and_no_others(site: Site) -> None:
    if sys.platform != "linux":
        pytest.skip("needs `hostname -I`")
    own = subprocess.check_output(["hostname", "-I"], text=True).split()
    with site.running(gunicorn(DJANGO, "--workers 1")):
        site.wait_listed()
        for host in [*own, "203.0.113.9"]:
            headers = {"Host": host_port(host, site.port)}
            status = ask(site.url, "/health", headers=headers).status
            assert status == (200 if host in own else 400)


def test_a_program_with_its_own_server_is_listed_until_it_ends(site: Site) -> None:
    with site.running("serve.py") as process:
        site.wait_listed()
        assert ask(site.url, "/stock").status == 200
        process.terminate()
        process.wait(MAX_WAIT_S)

        assert site.causes()[-1] == "deregistered"


def test_django_can_query_after_a_call_in_a_gevent_worker(site: Site) -> None:
    site.add(
        "mysite/urls.py",
        "from django.db import connection; stock(None); connection.cursor()",
    )
    with site.running(gunicorn(DJANGO, "--workers 1 --worker-class gevent")):
        site.wait_listed()

        assert ask(site.url, "/stock").status == 200
        assert "MonkeyPatchWarning" not in site.log()
