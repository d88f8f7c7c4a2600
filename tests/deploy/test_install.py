"""`make install` in a fresh clone: what it says, and what it says when it fails.

A small project stands for this one. Its packages lie in a folder, so no index is asked.
"""

import hashlib
import os
import shutil
import subprocess
import sys
import tarfile
import zipfile
from contextlib import closing
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path

import pytest

from bench.launchers.ports import ReservedPorts
from bench.launchers.replica import TOP

pytestmark = pytest.mark.before_release

INSTALL_S = 280.0
# What the project is built with, in place of setuptools.
BACKEND = """
import shutil

def build_editable(folder, settings=None, metadata=None):
    return shutil.copy("wheels/project-1.0-py3-none-any.whl", folder).rpartition("/")[2]
"""
PROJECT = """
[build-system]
requires = []
build-backend = "backend"
backend-path = ["."]
"""


def write_wheel(folder: Path, name: str) -> str:
    """Write a package with one module; return its line in a lock file."""
    info = f"{name}-1.0.dist-info"
    files = {
        f"{name}.py": "",
        f"{info}/METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: 1.0\n",
        f"{info}/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n",
    }
    record = "".join(f"{file},,\n" for file in [*files, f"{info}/RECORD"])
    wheel = folder / f"{name}-1.0-py3-none-any.whl"
    with zipfile.ZipFile(wheel, "w") as archive:
        for file, text in [*files.items(), (f"{info}/RECORD", record)]:
            archive.writestr(file, text)
    digest = hashlib.sha256(wheel.read_bytes()).hexdigest()
    return f"{name}==1.0 \\\n    --hash=sha256:{digest}\n    # via project\n"


@pytest.fixture
def project(tmp_path: Path) -> Path:
    """Return a project with our Makefile, and three packages to install."""
    top = tmp_path / "project"
    (top / "deploy/locks").mkdir(parents=True)
    for folder in ("wheels", "registry", "cluster"):
        (top / folder).mkdir()
    for file in ("Makefile", ".python-version"):
        shutil.copy(TOP / file, top)
    shutil.copy(TOP / "deploy/install.py", top / "deploy")
    (top / "backend.py").write_text(BACKEND)
    (top / "pyproject.toml").write_text(PROJECT)
    write_wheel(top / "wheels", "project")
    packages = {
        "build": "", "runtime": "one two", "grpc": "three", "hana": "", "otel": "",
        "dev": "",
    }  # fmt: skip
    for group, names in packages.items():
        lines = [write_wheel(top / "wheels", name) for name in names.split()]
        (top / f"deploy/locks/{group}.lock").write_text("".join(lines))
    return top


def make(project: Path, **environment: str) -> tuple[int, list[str]]:
    """Run `make install`; return its exit code, and what it said."""
    settings = {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": (project / "wheels").as_uri()}
    settings["PIP_CONFIG_FILE"] = os.devnull  # This machine's may name further indexes.
    kept = {n: v for n, v in os.environ.items() if not n.startswith(("PIP_", "MAKE"))}
    done = subprocess.run(
        ["make", "install"], cwd=project, env=kept | settings | environment,
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        text=True, timeout=INSTALL_S, check=False,
    )  # fmt: skip
    return done.returncode, done.stdout.splitlines()


@pytest.mark.slow
def test_first_make_says_what_it_installs_and_the_second_nothing(project: Path) -> None:
    (project / "wheels/three-1.0-py3-none-any.whl").unlink()
    code, said = make(project)
    second = make(project)
    moved = project.rename(project.with_name("a new place"))
    after_move, said_after_move = make(moved)
    pip = [moved / ".venv/bin/pip", "freeze"]
    installed = subprocess.run(pip, capture_output=True, text=True, check=True).stdout

    assert code == 0, said
    assert said[0] == "Installing into .venv: about a minute, once"
    assert "  downloading 3 packages" in said
    assert [line for line in said if "WARNING" in line] == [
        "WARNING: no grpcio for this platform; all but checks and xDS over gRPC works"
    ]
    assert len(said) < 10
    assert second == (0, [])
    assert (after_move, said_after_move[0]) == (
        0,
        "This folder was moved, or its Python is gone or too old",
    )
    assert {"one==1.0", "two==1.0"} <= set(installed.split())


@pytest.mark.parametrize("settings", [{}, {"HDBCLI": "0"}])
def test_saps_driver_is_installed_unless_it_is_declined(
    project: Path, settings: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("HDBCLI", raising=False)
    locked = write_wheel(project / "wheels", "hdbcli")
    (project / "deploy/locks/hana.lock").write_text(locked)
    code, said = make(project, **settings)
    modules = {file.stem for file in project.glob(".venv/lib/*/site-packages/*.py")}

    assert (code, "three" in modules) == (0, True), said
    assert ("hdbcli" in modules) == (not settings)


@pytest.mark.slow
def test_index_that_cannot_be_reached_is_named(project: Path) -> None:
    with closing(ReservedPorts()) as ports:
        index = f"http://127.0.0.1:{ports.take()}/simple"
        settings = {"PIP_NO_INDEX": "0", "PIP_INDEX_URL": index, "PIP_RETRIES": "1"}
        code, said = make(project, PIP_FIND_LINKS="", **settings)

    assert code != 0
    assert f"make: the package index cannot be reached: {index}" in said
    assert len(said) < 12


@pytest.mark.slow
def test_package_without_a_wheel_leads_to_containers(project: Path) -> None:
    """Like a package in Rust, it needs a build tool that is not there."""
    (project / "wheels/two-1.0-py3-none-any.whl").unlink()
    (project / "two-1.0").mkdir()
    (project / "two-1.0/pyproject.toml").write_text(
        '[build-system]\nrequires = []\nbuild-backend = "maturin"\n'
    )
    source = project / "wheels/two-1.0.tar.gz"
    with tarfile.open(source, "w:gz") as archive:
        archive.add(project / "two-1.0", "two-1.0")
    digest = hashlib.sha256(source.read_bytes()).hexdigest()
    lock = project / "deploy/locks/runtime.lock"
    lock.write_text(f"two==1.0 \\\n    --hash=sha256:{digest}\n")
    version = ".".join(map(str, sys.version_info[:2]))

    code, said = make(project, PYTHON=sys.executable)

    assert code != 0
    assert f"make: two has no wheel for Python {version} on this" in "".join(said)
    assert "run the replicas in containers: docker compose" in "".join(said)
    assert len(said) < 12


@pytest.mark.parametrize(
    ("output", "cause"),
    [
        ("ERROR: Could not install packages due to an OSError: [Errno 28] No space left"
         " on device", "the disk is full"),
        ("error: command 'gcc' failed: No such file or directory", "no compiler"),
        ("error: command '/usr/bin/cc' failed with exit code 1", "no compiler"),
        ("Downloading two-1.0.tar.gz\nerror: subprocess-exited-with-error"
         "\n  ERROR: Failed building wheel for one", "one has no wheel for Python 3."),
        ("error: command 'g++' failed\nERROR: Failed building wheel for google-re2",
         "RE2 and pybind11"),
        ("ERROR: THESE PACKAGES DO NOT MATCH THE HASHES FROM THE REQUIREMENTS FILE.",
         "another file than the one in deploy/locks"),
        ("WARNING: Retrying (Retry(total=0)) after connection broken by 'SSLError(SSL"
         "CertVerificationError(1, '[SSL: CERTIFICATE_VERIFY_FAILED]\n"
         "ERROR: No matching distribution found for one==1.0", "is not trusted"),
        ("ERROR: No matching distribution found for one==1.0", "has no one==1.0"),
        ("something new", "something new"),
    ],
)  # fmt: skip
def test_failure_has_a_cause(install, output: str, cause: str) -> None:
    assert cause in install.explained(output)


@pytest.fixture
def install(project: Path):
    spec = spec_from_file_location("install", project / "deploy/install.py")
    assert spec is not None
    assert spec.loader is not None
    install = module_from_spec(spec)
    spec.loader.exec_module(install)
    return install


@pytest.mark.gate
def test_an_intel_mac_is_told_what_works(install, monkeypatch) -> None:
    monkeypatch.setattr("platform.system", lambda: "Darwin")
    monkeypatch.setattr("platform.machine", lambda: "x86_64")
    compose = "docker compose -f deploy/compose.yaml up --build"

    said = install.explained("cryptography-50.0.2.tar.gz\nBackendUnavailable: maturin")

    assert said.startswith("cryptography has no wheel for Intel Macs")
    assert compose in said
    assert compose in (TOP / "docs/operations/deployment.md").read_text()
    assert install.explained("No space left on device").startswith("the disk is full")


@pytest.mark.gate
def test_an_untested_python_without_a_wheel_leads_to_a_tested_one(install) -> None:
    (install.VENV / "lib/python3.15").mkdir(parents=True)

    said = install.explained("ERROR: Failed building wheel for google-re2")

    assert "Python 3.15, which this project is not tested on" in said
    assert "make clean && make install PYTHON=python3.14" in said


@pytest.mark.gate
def test_an_environment_of_an_older_python_is_replaced(install) -> None:
    (install.VENV / "bin").mkdir(parents=True)
    install.PYTHON.touch()
    install.CREATED.write_text(str(install.TOP))
    libraries = install.VENV / "lib/python3.14"
    libraries.mkdir(parents=True)
    assert not install.is_of_another_place()

    libraries.rename(libraries.with_name("python3.11"))

    assert install.is_of_another_place()


def path_with(folder: Path, minors: dict[str, int]) -> str:
    """Return a PATH with make, and with Pythons that claim these minor versions."""
    (folder / "make").symlink_to(shutil.which("make"))
    for name, minor in minors.items():
        (folder / name).write_text(f"""#!{sys.executable}
import importlib.metadata, runpy, sys
sys.version_info, sys.argv = (3, {minor}, 0), sys.argv[1:]
if sys.argv == ["--version"]:
    print("Python 3.{minor}.0")
elif sys.argv[0] == "-c":
    exec(sys.argv[1])
elif "runtime" in sys.argv:
    sys.exit("installing with {name}")
else:
    runpy.run_path(sys.argv[0], run_name="__main__")
""")
        (folder / name).chmod(0o755)
    return str(folder)


@pytest.mark.gate
@pytest.mark.parametrize(
    ("minors", "settings", "first_line"),
    [
        ({"python3": 15, "python3.14": 14}, {}, "installing with python3.14"),
        ({"python3": 14}, {}, "installing with python3"),
        ({"python3": 13}, {"PYTHON": "python3"}, "and python3 is Python 3.13.0."),
        ({"python3": 15}, {"PYTHON": "python3"}, "installing with python3"),
        ({"python3": 15}, {}, "3.14, and python3 is Python 3.15.0."),
        ({}, {}, "3.14, and python3 is missing."),
    ],
)
def test_make_takes_a_tested_python(project, monkeypatch, minors, settings, first_line):
    monkeypatch.delenv("PYTHON", raising=False)

    _, said = make(project, PATH=path_with(project.parent, minors), **settings)

    assert said[0].endswith(first_line), said
    assert ("uv python install 3.14" in str(said)) == ("installing" not in first_line)
