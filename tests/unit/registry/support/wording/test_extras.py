"""Advice on a missing extra can be pasted, and never names the unpublished package."""

import json
import shlex
import sys

import pytest

from registry.support.wording.extras import install_advice
from registry.version import DISTRIBUTION
from tests.support.pages import TOP


@pytest.fixture
def installed_from(tmp_path, monkeypatch):
    (info := tmp_path / "raft_service_registry-1.0.dist-info").mkdir()
    (info / "METADATA").write_text(f"Name: {DISTRIBUTION}\nVersion: 1.0\n")
    monkeypatch.syspath_prepend(tmp_path)
    return lambda **origin: (info / "direct_url.json").write_text(json.dumps(origin))


@pytest.mark.parametrize("options", [[], ["--editable"]])
def test_advice_names_the_original_clone(installed_from, tmp_path, options):
    (clone := tmp_path / "Ann's clone").mkdir()
    installed_from(url=clone.as_uri(), dir_info={"editable": bool(options)})

    assert shlex.split(install_advice("hana")) == [
        "run:", sys.executable, "-m", "pip", "install", *options, f"{clone}[hana]",
    ]  # fmt: skip


@pytest.mark.parametrize("url", [None, "file:///gone.whl", "https://secret@git.test/"])
def test_without_a_local_source_the_advice_asks_for_a_clone(installed_from, url):
    if url:
        installed_from(url=url)

    advice = install_advice("server")

    assert advice.startswith("run in a clone")
    assert advice.endswith(" -m pip install '.[server]'")


def test_an_environment_without_pip_is_told_to_use_uv(monkeypatch):
    monkeypatch.setitem(sys.modules, "pip", None)

    assert ": uv pip install --python " in install_advice("server")


def test_no_message_or_page_installs_the_package_by_its_name():
    files = [*TOP.glob("registry/**/*.py"), *TOP.glob("docs/**/*.md")]

    assert [file for file in files if f"{DISTRIBUTION}[" in file.read_text()] == []
