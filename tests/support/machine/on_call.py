"""The terminal that docs/operations/on-call.md has its reader prepare."""

from tests.support.machine.systemd import Machines
from tests.support.pages import replaced, steps

(PREPARE,) = steps("Prepare your terminal", "docs/operations/on-call.md")
# The shell function alone: a test cluster has addresses of its own.
READY = PREPARE[PREPARE.index("ready()") :]


class PreparedMachines(Machines):
    """Machines whose operator has defined the page's function ``ready``."""

    def run(self, script: str) -> str:
        return super().run(READY + script)


def recovery_on_host1() -> tuple[str, str]:
    """Return the two steps of a recovery in which host1 is the survivor."""
    recover, start = steps(
        "systemd: most disks are lost", "docs/operations/recovery.md"
    )
    return (
        replaced(recover, {"SURVIVOR": "host1"}),
        replaced(start, {"LOST1 LOST2": "host2 host3"}),
    )
