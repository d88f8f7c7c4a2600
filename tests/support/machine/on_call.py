"""The terminal that docs/operations/on-call.md has its reader prepare."""

from tests.support.machine.systemd import Machines
from tests.support.pages import steps

(PREPARE,) = steps("Prepare your terminal", "docs/operations/on-call.md")
# The shell function alone: a test cluster has addresses of its own.
READY = PREPARE[PREPARE.index("ready()") :]


class PreparedMachines(Machines):
    """Machines whose operator has defined the page's function ``ready``."""

    def run(self, script: str) -> str:
        return super().run(READY + script)
