"""The loops of the pages that restart one replica after the other."""

import subprocess
from pathlib import Path

import pytest

from tests.docs.manual import PAGES
from tests.support.machine.on_call import READY
from tests.support.pages import TOP, blocks

# No machine is reached: every command works, but no replica gets ready.
_STAND_INS = """
ssh() { [[ $* != *restart* ]] || echo "$1 restarts"; }
scp() { :; }
systemctl() { :; }
registry() { :; }
curl() { return 22; }
"""
_ROLLING = [
    pytest.param(block, id=page.stem)
    for page in PAGES
    for block in blocks("bash", str(page.relative_to(TOP)))
    if "systemctl restart" in block and "for " in block and "done" in block
    if page.name != "deploy.md"  # It restarts a service: see tests/deploy/rolling/.
]


@pytest.mark.parametrize("commands", _ROLLING)
def test_no_second_replica_is_restarted_before_the_first_is_back(
    commands: str, tmp_path: Path
) -> None:
    script = ("env", "-i", "bash", "-c", _STAND_INS + READY + commands)
    done = subprocess.run(
        script, cwd=tmp_path, capture_output=True, text=True, timeout=20.0
    )

    assert done.stdout == "host1 restarts\n"
