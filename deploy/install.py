"""Installs the locked packages and this project into .venv; the Makefile calls it.

    python3 deploy/install.py               only creates .venv
    python3 deploy/install.py build         only what builds the wheel
    python3 deploy/install.py runtime       what a replica and the command line need
    python3 deploy/install.py runtime dev   also what the tests need
    python3 deploy/install.py is-tested     exits with 0 if this Python is a tested one

Packages come only from the lock files, checked by hash. They are downloaded by several
pips at a time, as one spends most of its time reading the index. Needs no packages.
With HDBCLI=0 in the environment, SAP's proprietary driver is left out.
"""

import fcntl
import os
import platform
import queue
import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import threading
import time
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from importlib.metadata import distributions
from pathlib import Path

TOP = Path(__file__).resolve().parents[1]
LOCKS = TOP / "deploy" / "locks"
VENV = TOP / ".venv"
PYTHON = VENV / "bin" / "python"
PIP = (str(PYTHON), "-m", "pip", "--disable-pip-version-check", "--no-input")
# Holds the folder that .venv was made for, as the programs in .venv/bin name it.
CREATED = VENV / ".created"
LOG = VENV / "install.log"

DOWNLOADS_AT_A_TIME = min(4, os.cpu_count() or 1)
LINES_KEPT = 2000
LINES_SHOWN = 15
# pysyncobj is published as source. Its build tools are locked, too, so it uses those.
WITH_LOCKED_TOOLS = ("--no-build-isolation", "--use-pep517")
# Python compiles these when it first needs them, if ever.
RARELY_USED = (
    r"site-packages/(pip|setuptools|envoy/extensions|google/api)/"
    r"|pygments/(lexers|styles)/"
    r"|site-packages/(fontTools|matplotlib|mpl_toolkits|mypy|mypyc|numpy|PIL)/"
)
# Not every platform has these, and most of the product works without them.
OPTIONAL = {
    "grpc": "no grpcio for this platform; all but checks and xDS over gRPC works",
    "hana": "no hdbcli for this platform; all but the HANA sink works",
    "otel": "no OpenTelemetry in this index; all but `registry proxy --trace` works",
}

# The version that the tests pass on.
TESTED = (TOP / ".python-version").read_text().strip()
IN_CONTAINERS = "docker compose -f deploy/compose.yaml up --build"

INTEL_MAC = (
    "cryptography has no wheel for Intel Macs, with any Python",
    f"run the replicas in Linux containers instead: {IN_CONTAINERS}\n"
    "  If this Mac has Apple silicon, take a native Python, such as Homebrew's:"
    " make clean && make install PYTHON=/opt/homebrew/bin/python3.14",
)
UNTESTED_PYTHON = (
    "{source} has no wheel for Python {version}, which this project is not tested on",
    f"take the tested one: make clean && make install PYTHON=python{TESTED}",
)
NOT_OFFERED = r"No matching distribution found for (\S+)"
# What pip says, the cause, and what to do. The first that fits counts: pip says that it
# found no distribution after any trouble with the index.
CAUSES = (
    (
        r"No space left on device|Disk quota exceeded",
        "the disk is full",
        "free 500 MB in {venv} and {temporary}, or set TMPDIR to another folder",
    ),
    (
        r"Permission denied|Read-only file system",
        "a folder cannot be written",
        "{venv} and {temporary} must belong to you; TMPDIR sets another one for the"
        " latter",
    ),
    (
        r"DO NOT MATCH THE HASHES",
        "the package index sent another file than the one in deploy/locks",
        "a mirror or proxy changes or damages files; try again, or use another index:"
        " export PIP_INDEX_URL=https://HOST/simple",
    ),
    (
        r"Failed building wheel for google.re2",
        "google-re2 has no wheel for Python {version} on this platform, and cannot be"
        " built here",
        "it needs a C++ compiler, RE2 and pybind11:"
        " see docs/operations/deployment.md#platforms-without-a-wheel-of-re2",
    ),
    (
        r"(?:command|execute) '?\S*(?:gcc|g\+\+|cc|clang)\S*'? failed"
        r"|unable to execute|No such file or directory: '\S*(?:cc|clang)'"
        r"|can't find Rust compiler|Python\.h",
        "{source} has no wheel for Python {version} on this platform, and no compiler"
        " here can make one",
        "install a compiler: apt-get install build-essential, on macOS xcode-select"
        f" --install\n  or run the replicas in containers: {IN_CONTAINERS}",
    ),
    (
        r"CERTIFICATE_VERIFY_FAILED|SSLError",
        "the certificate of the package index is not trusted",
        "if a proxy of your company stands between, name its authority:"
        " export PIP_CERT=FILE.pem",
    ),
    (
        r"ProxyError|Cannot connect to proxy|407 Proxy",
        "the proxy does not let pip through",
        "correct it: export HTTPS_PROXY=http://HOST:PORT",
    ),
    (
        r"\b40[13] Client Error|Unauthorized",
        "the package index wants a login",
        "export PIP_INDEX_URL=https://USER:PASSWORD@HOST/simple",
    ),
    (
        r"NewConnectionError|ConnectTimeout|ReadTimeout|timed out|ConnectionReset"
        r"|Connection aborted|ProtocolError|IncompleteRead",
        "the package index cannot be reached: {index}",
        "check the network; through a proxy: export HTTPS_PROXY=http://HOST:PORT;"
        " another index: export PIP_INDEX_URL=https://HOST/simple",
    ),
    (
        r"subprocess-exited-with-error|Failed to build|BackendUnavailable",
        "{source} has no wheel for Python {version} on this platform, and cannot be"
        " built here",
        f"run the replicas in containers: {IN_CONTAINERS}",
    ),
    (
        NOT_OFFERED,
        "the package index has no {found} for Python {version}",
        "use another index: export PIP_INDEX_URL=https://HOST/simple",
    ),
)


class Failed(Exception):
    """The installation cannot go on; the message says why."""


class Progress:
    """One line that changes in a terminal; elsewhere a line for each step."""

    def __init__(self) -> None:
        self._is_terminal = sys.stderr.isatty() and os.environ.get("TERM") != "dumb"
        self._started_s = time.monotonic()
        self._step = ""

    def step(self, text: str) -> None:
        """Begin a step."""
        self._step = text
        if self._is_terminal:
            self.draw()
        else:
            self.say(f"  {text}")

    def draw(self, detail: str = "") -> None:
        """Show the step, or a detail of it, in a terminal."""
        if self._is_terminal:
            line = f"  {self.took_s} s: {detail or self._step}"
            width = shutil.get_terminal_size().columns - 1
            sys.stderr.write(f"\r\x1b[K{line[:width]}")
            sys.stderr.flush()

    def say(self, text: str) -> None:
        """Write a line that stays."""
        sys.stderr.write(f"\r\x1b[K{text}\n" if self._is_terminal else f"{text}\n")
        sys.stderr.flush()

    @property
    def took_s(self) -> int:
        """Seconds since the start."""
        return round(time.monotonic() - self._started_s)


class Commands:
    """Commands that run side by side, with their output for when one fails."""

    def __init__(self, progress: Progress) -> None:
        self._progress = progress
        self._lines: queue.Queue[tuple[int, str | None]] = queue.Queue()
        self._running: dict[int, subprocess.Popen[str]] = {}
        self.output: dict[int, deque[str]] = {}

    def start(self, *command: str | Path) -> int:
        """Start one; return its number."""
        number = len(self.output)
        self.output[number] = deque(maxlen=LINES_KEPT)
        self._running[number] = process = subprocess.Popen(
            command, cwd=TOP, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT, text=True, errors="replace",
        )  # fmt: skip
        threading.Thread(target=self._read, args=(number, process), daemon=True).start()
        return number

    def _read(self, number: int, process: subprocess.Popen[str]) -> None:
        assert process.stdout is not None
        for line in process.stdout:
            self._lines.put((number, line.rstrip()))
        self._lines.put((number, None))

    def wait(self, packages: int = 0) -> list[int]:
        """Wait for all, counting packages that pip names; return those that failed."""
        failed, seen, detail, has_warned = [], 0, "", False
        try:
            while self._running:
                self._progress.draw(detail)
                try:
                    number, line = self._lines.get(timeout=1.0)
                except queue.Empty:
                    continue
                if line is None:
                    if self._running.pop(number).wait():
                        failed.append(number)
                    continue
                self.output[number].append(line)
                if packages and (begun := re.match(r"Collecting ([\w.-]+)", line)):
                    seen += 1
                    detail = f"downloading package {seen} of {packages}: {begun[1]}"
                if "Retrying (" in line and not has_warned:
                    has_warned = True
                    self._progress.say("  the package index does not answer; trying on")
        finally:
            for process in self._running.values():
                process.terminate()
        return failed


def main(groups: Sequence[str]) -> None:
    """Bring .venv up to date."""
    if "is-tested" in groups:
        sys.exit(running_version() != TESTED)
    progress = Progress()
    with one_at_a_time(progress):
        if is_of_another_place():
            progress.say("This folder was moved, or its Python is gone or too old")
            shutil.rmtree(VENV)
        if groups and (not CREATED.exists() or missing(requirements(groups[-1]))):
            what = "what the tests need " if "dev" in groups else ""
            progress.say(f"Installing {what}into {VENV.name}: about a minute, once")
        if not CREATED.exists():
            create(progress)
        if "build" in groups or "runtime" in groups:
            install_build_tools(progress)
        if "runtime" in groups:
            install_runtime(progress)
        if "dev" in groups:
            install(progress, {"dev": requirements("dev")})
        if groups:
            progress.say(f"Installed after {progress.took_s} s")
        if "runtime" in groups:
            progress.say("To put `registry` on the PATH: source .venv/bin/activate")


@contextmanager
def one_at_a_time(progress: Progress) -> Iterator[None]:
    """Wait while `make` in another terminal installs."""
    with Path(__file__).open() as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            progress.say("Another make is installing; waiting for it")
            fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def is_of_another_place() -> bool:
    """Tell if .venv was made for another folder, or by a Python that is gone or old."""
    if not CREATED.exists():
        return False
    place = CREATED.read_text().strip()
    is_old = _minor(python_version()) < _minor(TESTED)
    return place not in ("", str(TOP)) or not PYTHON.exists() or is_old


def _minor(version: str) -> int:
    return int(version.removesuffix("t").partition(".")[2])


def create(progress: Progress) -> None:
    """Create .venv with the Python that runs this."""
    version = ".".join(map(str, sys.version_info[:3]))
    progress.step(f"creating {VENV.name} with Python {version}")
    try:
        from ensurepip import bootstrap  # noqa: F401
    except ImportError:
        raise Failed(
            f"{sys.executable} has no venv; on Debian and Ubuntu:"
            f" apt-get install python{TESTED}-venv"
        ) from None
    run(progress, sys.executable, "-m", "venv", VENV)
    CREATED.write_text(f"{TOP}\n")


def install_build_tools(progress: Progress) -> None:
    """Install what builds this project and pysyncobj."""
    if missing(requirements("build")):
        progress.step("installing the build tools")
        lock = LOCKS / "build.lock"
        run(progress, *PIP, "install", "--no-compile", "--require-hashes", "-r", lock)


def install_runtime(progress: Progress) -> None:
    """Install what a replica needs, and this project as an editable one."""
    needed = requirements("runtime")
    groups = {"runtime": needed}
    for group in OPTIONAL:
        more = requirements(group)
        groups[group] = {name: more[name] for name in more.keys() - needed.keys()}
    if os.environ.get("HDBCLI") == "0":
        del groups["hana"]
    install(progress, groups, "--no-build-isolation", "--editable", ".")


def install(progress: Progress, groups: dict[str, dict[str, str]], *more: str) -> None:
    """Download, unpack and compile the packages that are not there yet."""
    groups = {group: missing(packages) for group, packages in groups.items()}
    with tempfile.TemporaryDirectory(prefix="wheels-", dir=VENV) as folder:
        download(progress, groups, Path(folder))
        # By name, as pip would note for a file that the package comes from there.
        wheels = sorted(wheel.name.split("-") for wheel in Path(folder).glob("*.whl"))
        packages = [f"{name}=={version}" for name, version, *_ in wheels]
        if packages or more:
            step = "unpacking the packages" if packages else "updating this project"
            progress.step(step)
            options = ("--isolated", "--no-deps", "--no-compile", "--no-index")
            found = ("--find-links", folder, *packages)
            run(progress, *PIP, "install", *options, *more, *found)
    if packages:
        progress.step("compiling the packages")
        # Some packages hold files for other versions of Python, which fail.
        commands = Commands(progress)
        quietly = ("-q", "-j", "0", "-x", RARELY_USED)
        commands.start(PYTHON, "-m", "compileall", *quietly, site_packages())
        commands.wait()


def download(
    progress: Progress, groups: dict[str, dict[str, str]], folder: Path
) -> None:
    """Get a wheel of each package."""
    total = sum(map(len, groups.values()))
    if not total:
        return
    progress.step(f"downloading {total} packages")
    commands = Commands(progress)
    group_of = {}
    for group, packages in groups.items():
        lines = list(packages.values())
        parts = 1 if group in OPTIONAL else DOWNLOADS_AT_A_TIME
        options: tuple[str, ...] = ("--no-deps", "--require-hashes")
        if group in OPTIONAL:
            options += ("--only-binary", ":all:")
        if group == "runtime":
            options += WITH_LOCKED_TOOLS
        for number in range(parts):
            if part := lines[number::parts]:
                file = folder / f"{group}-{number}.lock"
                file.write_text("".join(part))
                target = ("--progress-bar", "off", "--wheel-dir", folder, "-r", file)
                started = commands.start(*PIP, "wheel", *options, *target)
                group_of[started] = group
    for number in commands.wait(total):
        group, output = group_of[number], "\n".join(commands.output[number])
        if group in OPTIONAL and cause_of(output)[0] == NOT_OFFERED:
            progress.say(f"WARNING: {OPTIONAL[group]}")
        else:
            raise Failed(explained(output))


def run(progress: Progress, *command: str | Path) -> None:
    """Run a command that must succeed."""
    commands = Commands(progress)
    number = commands.start(*command)
    if commands.wait():
        raise Failed(explained("\n".join(commands.output[number])))


def requirements(group: str) -> dict[str, str]:
    """Return the entry of each package in a lock file, with its hashes."""
    text = (LOCKS / f"{group}.lock").read_text()
    return {
        found[1]: found[0]
        for found in re.finditer(r"^([\w.-]+)==.*\n(?: +.*\n)*", text, re.MULTILINE)
    }


def missing(packages: dict[str, str]) -> dict[str, str]:
    """Return the packages that .venv has not in this version."""
    there = {
        (re.sub(r"[-_.]+", "-", one.name).lower(), one.version)
        for one in distributions(path=[str(site_packages())])
        if one.read_text("INSTALLER")  # pip writes it last.
    }
    return {
        name: entry
        for name, entry in packages.items()
        if (name.lower(), re.split(r"==|[ ;\\]", entry)[1]) not in there
    }


def site_packages() -> Path:
    """Return where .venv has its packages."""
    (folder,) = VENV.glob("lib/python*/site-packages")
    return folder


def cause_of(output: str) -> tuple[str, str, str, str]:
    """Return the first pattern of CAUSES that fits, what it found, and its texts."""
    for pattern, cause, advice in CAUSES:
        if found := re.search(pattern, output):
            return pattern, found[found.lastindex or 0], cause, advice
    return "", "", "", ""


def explained(output: str) -> str:
    """Say why a command failed, and what to do."""
    try:
        LOG.write_text(output)
        rest = f"\n  all of its output: {LOG.relative_to(TOP)}"
    except OSError:  # The disk may be full.
        rest = ""
    _, found, cause, advice = cause_of(output)
    if not cause:
        last = "\n  ".join(output.splitlines()[-LINES_SHOWN:])
        return f"the installation failed:\n  {last}{rest}"
    index = re.search(r"Looking in indexes: (.*)", output)
    version, source = python_version(), failed_source(output)
    if "has no wheel" in cause:
        # Whichever package failed first, cryptography would fail, too.
        if (platform.system(), platform.machine()) == ("Darwin", "x86_64"):
            cause, advice = INTEL_MAC
        elif version != TESTED:
            cause, advice = UNTESTED_PYTHON
    facts = {
        "found": found,
        "index": index[1] if index else "pypi.org",
        "venv": VENV,
        "temporary": tempfile.gettempdir(),
        "version": version,
        "source": source,
    }
    return f"{cause.format(**facts)}\n  {advice.format(**facts)}{rest}"


def failed_source(output: str) -> str:
    """Return the package that pip could not build."""
    # pip stops at a package that fails early, but tries to build all the others.
    names = re.findall(r"Failed building wheel for ([\w.-]+)", output)
    names = names or re.findall(r"([\w.-]+)-\d[\w.]*\.tar\.gz", output)
    return names[-1] if names else "a package"


def python_version() -> str:
    """Return the version in .venv, which another Python may have made."""
    for folder in VENV.glob("lib/python3.*"):
        return folder.name.removeprefix("python")
    return running_version()


def running_version() -> str:
    """Return a version such as 3.14, or 3.14t for a free-threaded build."""
    suffix = "t" if sysconfig.get_config_var("Py_GIL_DISABLED") else ""
    return ".".join(map(str, sys.version_info[:2])) + suffix


if __name__ == "__main__":
    try:
        main(sys.argv[1:])
    except KeyboardInterrupt:
        sys.exit("\nmake: stopped; the next make goes on from here")
    except (Failed, OSError) as error:
        sys.exit(f"\nmake: {error}")
