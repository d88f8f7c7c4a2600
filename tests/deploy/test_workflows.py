"""The workflows of GitHub Actions run the same checks as .ci/run."""

import re
import subprocess

import pytest
import yaml

from bench.launchers.replica import TOP
from tests.clients.running import installed

SCRIPT = (TOP / ".ci/run").read_text()
JOBS = yaml.safe_load((TOP / ".github/workflows/ci.yml").read_text())["jobs"]


def runs(job: str) -> list[dict[str, str]]:
    return JOBS[job]["strategy"]["matrix"]["include"]


@pytest.mark.parametrize(("job", "lists"), [("gate", "GATE"), ("full", "GATE|BEYOND")])
def test_job_runs_exactly_the_sections_of_its_tier(job: str, lists: str) -> None:
    listed = " ".join(re.findall(rf"^(?:{lists})=\((.*)\)", SCRIPT, re.M)).split()
    named = {section for run in runs(job) for section in run["sections"].split()}

    assert named == set(listed)
    assert named <= set(re.findall(r"^run_(\w+)\(\)", SCRIPT, re.M))
    assert ("--all" in JOBS[job]["with"]["arguments"]) == (job == "full")


def test_sections_call_targets_that_exist() -> None:
    code = re.sub(r"# .*", "", SCRIPT)
    called = " ".join(re.findall(r"\bmake(?: -C \S+)?((?: [a-z][a-z-]*)+)", code))
    targets = re.findall(r"^([\w-]+):", (TOP / "Makefile").read_text(), re.M)

    assert {"test", "test-all", "soak"} <= set(called.split()) <= set(targets)


def test_the_package_and_the_image_have_the_tested_python() -> None:
    version = (TOP / ".python-version").read_text().strip()
    (image,) = re.findall(r"^BASE_IMAGE=(.*)", SCRIPT, re.M)
    image = image.replace("$PYTHON_VERSION", version)

    assert f'requires-python = ">={version}"' in (TOP / "pyproject.toml").read_text()
    assert f"ARG PYTHON_IMAGE={image}\n" in (TOP / "deploy/Dockerfile").read_text()


def test_a_mac_runs_the_first_steps_the_quick_tests_and_the_demo() -> None:
    commands = [step["run"] for step in JOBS["macos"]["steps"] if "run" in step]

    assert JOBS["macos"]["runs-on"].startswith("macos-")
    assert commands == re.findall(r'run "\$bare" (.*)', SCRIPT) != []


def test_the_newcomer_gets_exactly_the_packages_of_the_readme() -> None:
    script = (TOP / ".ci/newcomer").read_text()
    (packages,) = re.findall(r"^PACKAGES=\((.*)\)", script, re.M)

    assert f"apt-get install {packages}`" in (TOP / "README.md").read_text()


@pytest.mark.before_release
def test_actionlint_accepts_the_workflows() -> None:
    programs = installed("actionlint", "install-release-tools") / "bin"
    command = [programs / "actionlint", "-shellcheck", programs / "shellcheck"]

    subprocess.run(command, cwd=TOP, check=True, timeout=60)
