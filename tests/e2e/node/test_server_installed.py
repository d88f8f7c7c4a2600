"""The server, installed outside its repository from a wheel or from a git URL."""

import signal
import subprocess
import zipfile
from pathlib import Path

import pytest

from bench.launchers.cluster import ALONE, process_cluster
from bench.launchers.dev_ports import free_base
from bench.launchers.http import ask
from bench.launchers.replica import TOP, environment
from bench.launchers.waiting import wait_until
from tests.docs.manual import EXAMPLES, PAGES
from tests.support.machine.installed import copy_sources, install

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.xdist_group("installed"),
    pytest.mark.before_release,
]

NAME = "raft-service-registry"
ENDS_S = 30.0
# A program's own files, by names that modules of the server have.
OWN_FILES = ("registry", "cluster", "click", "json", "types", "aiohttp", "uvloop")
# The page's files need no known names or endings.
NEW_ASSETS = ("lib/chart.v1/chart.min.js", "lib/LICENSE", "fonts/a b.woff2")
METADATA = {
    "METADATA", "RECORD", "WHEEL", "entry_points.txt", "top_level.txt",
    "licenses/LICENSE",
}  # fmt: skip


def test_the_wheel_holds_only_the_two_packages_and_the_manual(wheel: Path) -> None:
    listing = ["ls-files", "--cached", "--others", "--exclude-standard"]
    known = subprocess.run(
        ["git", *listing, "registry", "cluster"],
        cwd=TOP, capture_output=True, text=True, check=True,
    ).stdout.split()  # fmt: skip
    assets = "registry/console/assets/"
    expected = {n for n in known if n.startswith(assets) or not n.endswith(".md")}
    manual = "registry/commands/get_started/manual/"
    pages = [TOP / "CHANGELOG.md", *PAGES, *EXAMPLES]
    expected.remove(f"{manual}docs")
    expected |= {f"{manual}{page.relative_to(TOP)}" for page in pages}
    with zipfile.ZipFile(wheel) as archive:
        held = set(archive.namelist())
    (folder,) = {name.partition("/")[0] for name in held if ".dist-info/" in name}

    assert held == expected | {f"{folder}/{name}" for name in METADATA}


def test_installed_server_serves_and_shows_its_manual(
    wheel: Path, tmp_path: Path
) -> None:
    programs = install(str(wheel), tmp_path, extra="server")
    program = str(programs / "registry")
    with process_cluster(tmp_path, size=1, start=False) as alone:
        replica = alone[ALONE]
        replica.command = (program, "serve")
        alone.start()
        page = ask(replica.url, "/")
        asked = subprocess.run(
            [program, "status", "--url", replica.url],
            cwd=tmp_path, env=environment({}), capture_output=True, text=True,
            timeout=ENDS_S, check=False,
        )  # fmt: skip
        replica.send(signal.SIGTERM)
        code = replica.wait()
    cited = "docs/operations.md#no-replica-leads"
    runbook = subprocess.check_output(
        [program, "docs", cited], cwd=tmp_path, env=environment({}), timeout=ENDS_S
    )

    assert b"registry doctor" in runbook
    assert (page.status, b"<title>" in page.body) == (200, True)
    assert (asked.returncode, code) == (0, 0), asked.stderr


def test_local_cluster_from_a_git_url_runs_beside_any_files(tmp_path: Path) -> None:
    sources = copy_sources(tmp_path)
    for name in NEW_ASSETS:
        asset = sources / "registry/console/assets" / name
        asset.parent.mkdir(parents=True, exist_ok=True)
        asset.write_text("new")
    commit_all(sources)
    # Older versions of pip refuse a URL without a host.
    url = f"git+file://localhost{sources}"
    programs = install(f"{NAME}[server] @ {url}", tmp_path, extra="server")
    (packages,) = (tmp_path / "venv/lib").glob("python*/site-packages")
    folder = tmp_path / "program"
    folder.mkdir()
    for name in OWN_FILES:
        (folder / f"{name}.py").write_text("raise SystemExit('the wrong file')")
    arguments = ["--base-port", str(free_base()), "--data-dir", str(tmp_path / "dev")]
    log = tmp_path / "log"
    with log.open("wb") as output:
        running = subprocess.Popen(
            [programs / "registry", "dev", *arguments],
            cwd=folder, env=environment({}), stdin=subprocess.DEVNULL,
            stdout=output, stderr=subprocess.STDOUT,
        )  # fmt: skip
    try:
        wait_until(
            lambda: b"ready, " in log.read_bytes() or running.poll() is not None,
            "a ready cluster",
        )
        assert running.poll() is None, log.read_text()
    finally:
        running.terminate()
        running.wait(ENDS_S)

    installed = packages / "registry/console/assets"
    assert [name for name in NEW_ASSETS if not (installed / name).is_file()] == []


def commit_all(folder: Path) -> None:
    """Make a repository of a folder."""
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@localhost"]
    for command in (["init", "--quiet"], ["add", "."], ["commit", "-qm", "all"]):
        subprocess.run([*git, *command], cwd=folder, check=True)
