"""OpenTofu with a state of 2 MB in keys, configured as in the docs."""

import random
import re
from base64 import b64encode
from pathlib import Path

import orjson
import pytest

from bench.launchers.programs import END_S, Program
from bench.launchers.waiting import wait_until
from tests.clients.configuration import (
    permissions_of,
    settings_of,
    start_with_tokens,
    stored,
)
from tests.clients.running import installed
from tests.clients.site import Site

pytestmark = pytest.mark.clients

SECTION = "OpenTofu"
STATE = "tofu/shop"
# The state has the file twice, as input and as output. An apply of `slow` runs for as
# long as the file `hold` exists.
RESOURCES = """
variable "run" { default = "" }
resource "terraform_data" "large" { input = sensitive(file("input")) }
resource "terraform_data" "slow" {
  triggers_replace = var.run
  provisioner "local-exec" {
    command = "touch running; while test -e hold; do sleep 0.1; done; rm running"
  }
}
"""
APPLY = ("apply", "-auto-approve")


class Project:
    def __init__(self, site: Site, name: str, token: str, *options: str) -> None:
        self.site, self.token = site, token
        self.program = installed("opentofu") / "bin" / "tofu"
        self.folder: Path = site.folder / name
        self.folder.mkdir()
        backend = settings_of(site, SECTION, "hcl")
        (self.folder / "main.tf").write_text(backend + RESOURCES)
        self.change_input(0)
        self.run("init", *options)

    def change_input(self, seed: int) -> str:
        """Write 1 MB that gzip cannot make small enough for one key."""
        text = b64encode(random.Random(seed).randbytes(750_000)).decode()
        (self.folder / "input").write_text(text)
        return text

    def begin(self, *words: str) -> Program:
        return self.site.run(
            *(self.program, f"-chdir={self.folder}", *words),
            CONSUL_HTTP_TOKEN=self.token,
            HOME=str(self.folder),
            TF_CLI_ARGS="-no-color",
            TF_INPUT="false",
        )

    def run(self, *words: str) -> str:
        program = self.begin(*words)
        program.assert_succeeds()
        return program.log.read_text()

    def refused(self, *words: str) -> str:
        program = self.begin(*words)
        assert program.process.wait(END_S) == 1, program.output
        return " ".join(program.output.split())

    def begin_slow_apply(self) -> Program:
        (self.folder / "hold").touch()
        program = self.begin(*APPLY, "-var=run=slow")
        wait_until((self.folder / "running").exists, "the provisioner")
        return program

    def end_provisioner(self) -> None:
        (self.folder / "hold").unlink(missing_ok=True)

    def input_in_state(self) -> str:
        resources = orjson.loads(self.run("state", "pull"))["resources"]
        return resources[0]["instances"][0]["attributes"]["input"]["value"]


@pytest.mark.parametrize(("gzip", "pieces"), [("false", 4), ("true", 3)])
def test_a_large_state_is_stored_and_replaced(
    site: Site, gzip: str, pieces: int
) -> None:
    (token,) = start_with_tokens(site, permissions_of(SECTION))
    project = Project(site, "project", token, f"-backend-config=gzip={gzip}")

    for seed in (1, 2):
        text = project.change_input(seed)
        project.run(*APPLY)

        assert project.input_in_state() == text
        # Neither the pieces of the former state nor the lock are left.
        assert len(stored(site, f"{STATE}/")) == pieces

    site.kill_leader()
    project.run("plan", "-detailed-exitcode")


def test_each_workspace_has_its_own_state(site: Site) -> None:
    (token,) = start_with_tokens(site, permissions_of(SECTION))
    project = Project(site, "project", token)
    text = project.change_input(1)
    project.run(*APPLY)

    project.run("workspace", "new", "staging")
    other = project.change_input(2)
    project.run(*APPLY)

    assert project.run("workspace", "list").split() == ["default", "*", "staging"]
    assert project.input_in_state() == other
    project.run("destroy", "-auto-approve")
    project.run("workspace", "select", "default")
    project.run("workspace", "delete", "staging")
    assert stored(site, f"{STATE}-env:") == {}
    assert project.input_in_state() == text


def test_a_second_apply_is_refused_also_after_a_new_leader(site: Site) -> None:
    tokens = start_with_tokens(site, permissions_of(SECTION), permissions_of(SECTION))
    first, second = (Project(site, f"p{n}", token) for n, token in enumerate(tokens))
    try:
        running = first.begin_slow_apply()
        assert "Error acquiring the state lock" in second.refused(*APPLY)
        site.kill_leader()
        assert "Error acquiring the state lock" in second.refused(*APPLY)
    finally:
        first.end_provisioner()

    running.assert_succeeds()
    second.run("plan", "-detailed-exitcode", "-var=run=slow")


@pytest.mark.parametrize("by", ["the same token", "another token"])
def test_force_unlock_frees_the_lock_of_a_killed_apply(site: Site, by: str) -> None:
    rights = (
        permissions_of(SECTION),
        permissions_of(SECTION),
        'write_keys = ["tofu/web*"]',
    )
    own, other, foreign = start_with_tokens(site, *rights)
    first = Project(site, "first", own)
    second = Project(site, "second", own if by == "the same token" else other)
    try:
        first.begin_slow_apply().kill()
    finally:
        first.end_provisioner()
    (lock_id,) = re.findall(r"ID: (\S+)", second.refused(*APPLY))
    permitted, second.token = second.token, foreign
    assert "Permission denied" in second.refused("force-unlock", "-force", lock_id)
    second.token = permitted
    assert lock_id.encode() in site.ask("GET", f"/v1/kv/{STATE}/.lock").body

    second.run("force-unlock", "-force", lock_id)

    assert not [key for key in stored(site) if ".lock" in key]
    # As with Consul, an apply fails during the lock-delay, which OpenTofu sets to 5 s.
    wait_until(lambda: second.begin(*APPLY).process.wait(END_S) == 0, "an apply")
