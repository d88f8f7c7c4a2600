"""The loops of the pages that restart one replica after the other."""

import subprocess

import pytest

from tests.support.pages import blocks

# No machine is reached: every command works, but no replica gets ready.
_STAND_INS = """
ssh() { [[ $* != *restart* ]] || echo "$1 restarts"; }
scp() { :; }
registry() { :; }
curl() { return 22; }
"""
_ROLLING = [
    block
    for page in ("docs/operations.md", "docs/security.md")
    for block in blocks("bash", page)
    if "systemctl restart" in block and "for " in block and "done" in block
]


@pytest.mark.parametrize("commands", _ROLLING, ids=range(len(_ROLLING)))
def test_no_second_replica_is_restarted_before_the_first_is_back(commands: str) -> None:
    script = ("env", "-i", "bash", "-c", _STAND_INS + commands)
    done = subprocess.run(script, capture_output=True, text=True, timeout=20.0)

    assert done.stdout == "host1 restarts\n"
