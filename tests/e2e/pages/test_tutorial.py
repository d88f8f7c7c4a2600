"""docs/getting-started/tutorial.md, typed into one shell beside real replicas."""

import os
import re
import signal
import subprocess
from contextlib import closing, suppress

import click
import pytest

from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask
from bench.launchers.ports import ReservedPorts
from bench.launchers.waiting import wait_until
from tests.support.pages import TOP, Shell, blocks

pytestmark = [pytest.mark.e2e, pytest.mark.before_release]

PAGE = "docs/getting-started/tutorial.md"
PROMPT = "<prompt>"


class Terminal:
    """One bash, so that variables and background jobs last from step to step."""

    def __init__(self, folder):
        self._printed, self._errors = b"", folder / "errors"
        # Commands print other columns to a terminal than to a pipe.
        self._screen, self._output = os.openpty()
        os.set_blocking(self._screen, False)
        with self._errors.open("w") as errors:
            self._bash = subprocess.Popen(
                ["bash", "-eo", "pipefail"],
                cwd=folder,
                env=Shell(folder).environment(COLUMNS="160", TERM="xterm"),
                stdin=subprocess.PIPE,
                stdout=self._output,
                stderr=errors,
                bufsize=0,
                start_new_session=True,
            )

    def type(self, commands, *, started=0):
        """Wait for the prompt, and until so many programs say that they are ready."""
        self._printed = b""
        self._bash.stdin.write(f"{commands}printf '{PROMPT}'\n".encode())
        wait_until(lambda: PROMPT in self._read(), commands)
        wait_until(lambda: self._read().count("is ready") == started, "the programs")
        return self._read().replace(PROMPT, "")

    @property
    def errors(self):
        return self._errors.read_text()

    def _read(self):
        errors = self.errors
        assert self._bash.poll() is None, errors
        assert "Traceback" not in errors, errors
        with suppress(BlockingIOError):
            self._printed += os.read(self._screen, 65_536)
        return click.unstyle(self._printed.decode(errors="replace"))

    def close(self):
        with self._bash, suppress(ProcessLookupError):
            os.killpg(self._bash.pid, signal.SIGKILL)
        os.close(self._screen)
        os.close(self._output)


def shape(text):
    """Return the lines without what differs from run to run: ids, figures and order."""
    text = re.sub(r"(?<=last minute:).*", "", text)
    text = re.sub(r"[0-9a-f-]{36}|[\d-]{10}T[\d:]+Z|(< )?[\d.]+ s ago|…", "", text)
    return sorted(line.split() for line in text.splitlines())


def listed(url, name):
    """Ask as a monitor does, so that the tutorial's callers are the only ones."""
    answer = ask(url, f"/services/{name}", headers={"X-Registry-Caller": "-"})
    return answer.json["instances"]


def counts(lines):
    return {line.split()[2]: int(line.split()[0]) for line in lines}


def without_figures(text):
    """Return the lines without what was measured."""
    measured = r"\d+:\d\d|[\d,]+ calls|[\d.]+ms|[\d.]+ % of"
    return {re.sub(measured, "", line).strip() for line in text.splitlines()}


def shares_of(table):
    return [line.split()[:3] for line in table.splitlines()]


def test_each_step_prints_what_the_tutorial_shows(tmp_path):
    (folder := tmp_path / "home" / "tutorial").mkdir(parents=True)
    (folder / ".venv").symlink_to(TOP / ".venv")
    with (
        process_cluster(tmp_path) as cluster,
        closing(ReservedPorts()) as ports,
        closing(Terminal(folder.parent)) as terminal,
    ):
        here = {str(port): str(ports.take()) for port in range(9000, 9005)}
        here |= {f"http://localhost:81{n}0": url for n, url in enumerate(cluster.urls)}

        def on_page(language):
            for block in blocks(language, PAGE):
                yield re.sub("|".join(here), lambda found: here[found[0]], block)

        def wait_for(name, number):
            wait_until(
                lambda: all(len(listed(url, name)) == number for url in cluster.urls),
                f"{number} instances of {name}",
            )

        steps, shown = on_page("bash"), on_page("text")

        def step_prints_as_shown():
            assert shape(terminal.type(next(steps))) == shape(next(shown))

        # The test has an environment and replicas already.
        assert next(steps).endswith(".venv/bin/registry dev\n")
        terminal.type(next(steps))
        for name, program in zip(("shop", "web"), on_page("python"), strict=True):
            (folder / f"{name}.py").write_text(program)

        terminal.type(next(steps), started=2)
        wait_for("shop", 2)
        step_prints_as_shown()

        terminal.type(next(steps), started=1)
        step_prints_as_shown()
        step_prints_as_shown()  # the kill

        wait_for("shop", 1)
        step_prints_as_shown()  # why

        terminal.type(next(steps), started=1)
        wait_for("shop", 2)
        assert terminal.type("registry why shop\n").startswith("shop is healthy")
        said, *shares = terminal.type(next(steps)).splitlines()
        wanted, *wanted_shares = next(shown).splitlines()
        assert said == wanted
        assert counts(shares) == pytest.approx(counts(wanted_shares), abs=50)
        assert sum(counts(shares).values()) == 1_000

        def step_prints_the_shown_lines():
            before = len(terminal.errors)
            printed = terminal.type(next(steps)) + terminal.errors[before:]
            assert without_figures(next(shown)) <= without_figures(printed), printed

        step_prints_the_shown_lines()  # the promotion
        terminal.type(next(steps), started=1)
        step_prints_the_shown_lines()  # the rollback
        table = terminal.type(next(steps))
        assert shares_of(table) == shares_of(next(shown))
        assert table.split()[-1] == "worse"

        terminal.type(next(steps))
        wait_for("shop", 0)
        wait_for("web", 0)
        assert [*steps, *shown] == []
