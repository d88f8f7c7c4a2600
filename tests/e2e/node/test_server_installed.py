"""The files of `make dist`, and a git URL, tried outside the repository."""

import shutil
import subprocess
import tarfile
import zipfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from bench.launchers.dev_ports import free_base
from bench.launchers.http import ask
from bench.launchers.replica import TOP, environment
from bench.launchers.waiting import wait_until
from deploy.version import VERSION
from tests.clients.running import installed
from tests.docs.manual import EXAMPLES, PAGES
from tests.support.machine.installed import copy_sources, install

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.xdist_group("installed"),
    pytest.mark.before_release,
]

NAME = "raft-service-registry"
WHEEL = f"raft_service_registry-{VERSION}-py3-none-any.whl"
SOURCE = f"raft_service_registry-{VERSION}.tar.gz"
CHART = f"service-registry-{VERSION}.tgz"
LEFTOVERS = (
    "registry/leftover.py", "docs/leftover.md", "k8s/chart/leftover.token",
    "build/lib/registry/leftover.py", "dist/leftover.whl",
)  # fmt: skip
# These would lead a program back to this checkout, or to the make that runs the tests.
OUTSIDE = {"PYTHONPATH": "", "MAKEFLAGS": ""}
COMMAND_S = 240.0
ENDS_S = 30.0
# A program's own files, by names that modules of the server have.
OWN_FILES = ("registry", "cluster", "click", "json", "types", "aiohttp", "uvloop")
# The page's files need no known names or endings.
NEW_ASSETS = ("lib/chart.v1/chart.min.js", "lib/LICENSE", "fonts/a b.woff2")
METADATA = {
    "METADATA", "RECORD", "WHEEL", "entry_points.txt", "top_level.txt",
    "licenses/LICENSE",
}  # fmt: skip


def run(*command: str | Path, folder: Path) -> str:
    done = subprocess.run(
        command, cwd=folder, env=environment(OUTSIDE), capture_output=True, text=True,
        timeout=COMMAND_S, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def helm() -> Path:
    return installed("helm", "install-release-tools") / "bin/helm"


@pytest.fixture(scope="module")
def clone(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a repository of today's files, with untracked ones beside them."""
    top = copy_sources(tmp_path_factory.mktemp("clone"))
    more = ("Makefile", "MANIFEST.in", ".gitignore", ".python-version", "deploy", "k8s")
    run("cp", "-R", *more, top, folder=TOP)
    commit_all(top)
    for name in LEFTOVERS:
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).touch()
    return top


@pytest.fixture(scope="module")
def dist(clone: Path, helm: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    run("make", "dist", f"HELM={helm}", folder=clone)
    return shutil.copytree(clone / "dist", tmp_path_factory.mktemp("release") / "dist")


def test_dist_has_three_files_and_their_checksums(dist: Path) -> None:
    checked = run("sha256sum", "--check", "SHA256SUMS", folder=dist).splitlines()

    assert set(checked) == {f"{name}: OK" for name in (WHEEL, SOURCE, CHART)}
    assert {f.name for f in dist.iterdir()} == {WHEEL, SOURCE, CHART, "SHA256SUMS"}


@pytest.mark.parametrize("name", [SOURCE, CHART])
def test_archive_holds_no_untracked_file(dist: Path, name: str) -> None:
    with tarfile.open(dist / name) as archive:
        assert [held for held in archive.getnames() if "/leftover." in held] == []


@pytest.mark.usefixtures("dist")
def test_dist_and_wheel_install_only_the_build_tools(clone: Path) -> None:
    run("make", "wheel", folder=clone)
    packages = clone.glob(".venv/lib/*/site-packages/*.dist-info")

    assert {folder.name.split("-")[0] for folder in packages} == {"pip", "setuptools"}


def test_dist_refuses_uncommitted_changes(clone: Path, helm: Path) -> None:
    (clone / "README.md").write_text("changed")
    try:
        with pytest.raises(AssertionError, match="without uncommitted changes"):
            run("make", "dist", f"HELM={helm}", folder=clone)
    finally:
        run("git", "checkout", "README.md", folder=clone)


def test_packaged_chart_renders_like_its_folder(dist: Path, helm: Path) -> None:
    run(helm, "lint", "--strict", CHART, folder=dist)
    packaged = run(helm, "template", CHART, folder=dist)

    assert f"service-registry:{VERSION}" in packaged
    assert packaged == run(helm, "template", "k8s/chart", folder=TOP)


def test_the_wheel_holds_only_the_two_packages_and_the_manual(dist: Path) -> None:
    listing = ["ls-files", "--cached", "--others", "--exclude-standard"]
    known = run("git", *listing, "registry", "cluster", folder=TOP).split()
    assets = "registry/console/assets/"
    expected = {n for n in known if n.startswith(assets) or not n.endswith(".md")}
    manual = "registry/commands/get_started/manual/"
    pages = [TOP / "CHANGELOG.md", *PAGES, *EXAMPLES]
    expected.remove(f"{manual}docs")
    expected |= {f"{manual}{page.relative_to(TOP)}" for page in pages}
    with zipfile.ZipFile(dist / WHEEL) as archive:
        held = set(archive.namelist())
    (folder,) = {name.partition("/")[0] for name in held if ".dist-info/" in name}

    assert held == expected | {f"{folder}/{name}" for name in METADATA}


@pytest.mark.parametrize("name", [WHEEL, SOURCE])
def test_installed_server_serves_and_shows_its_manual(
    dist: Path, name: str, tmp_path: Path
) -> None:
    program = install(str(dist / name), tmp_path, extra="server") / "registry"

    def registry(line: str) -> str:
        return run(program, *line.split(), folder=tmp_path)

    with local_cluster(program, tmp_path) as url:
        registry(f"register web 127.0.0.1 9000 --ttl 0 --url {url}")
        assert "127.0.0.1:9000" in registry(f"services web --url {url}")
        page = ask(url, "/")

    assert (page.status, b"<title>" in page.body) == (200, True)
    assert VERSION in registry("--version")
    assert "registry doctor" in registry("docs docs/operations.md#no-replica-leads")
    assert f"## {VERSION}" in registry("docs CHANGELOG.md")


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
    with local_cluster(programs / "registry", folder) as url:
        assert ask(url, "/health").status == 200

    assets = packages / "registry/console/assets"
    assert [name for name in NEW_ASSETS if not (assets / name).is_file()] == []


@contextmanager
def local_cluster(program: Path, folder: Path) -> Iterator[str]:
    """Run an installed `registry dev` in a folder; yield the URL of a replica."""
    base = free_base()
    arguments = ["--base-port", str(base), "--data-dir", str(folder / "dev")]
    log = folder / "log"
    with log.open("wb") as output:
        running = subprocess.Popen(
            [program, "dev", *arguments],
            cwd=folder, env=environment(OUTSIDE), stdin=subprocess.DEVNULL,
            stdout=output, stderr=subprocess.STDOUT,
        )  # fmt: skip
    try:
        wait_until(
            lambda: b"ready, " in log.read_bytes() or running.poll() is not None,
            "a ready cluster",
        )
        assert running.poll() is None, log.read_text()
        yield f"http://127.0.0.1:{base}"
    finally:
        running.terminate()
        running.wait(ENDS_S)
    assert running.returncode == 0, log.read_text()


def commit_all(folder: Path) -> None:
    """Make a repository of a folder."""
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@localhost"]
    for command in (["init", "--quiet"], ["add", "."], ["commit", "-qm", "all"]):
        subprocess.run([*git, *command], cwd=folder, check=True)
