"""Pastes the README's commands unchanged, as a new user does, and checks the results.

Run it in a clone: ``python3 tests/programs/first_steps.py``. It uses the default ports
and the user's data folder, so it is meant for a container or a CI runner. It imports
only the standard library, because `make run` must install everything else.
"""

import json
import os
import re
import signal
import subprocess
import tempfile
import time
from contextlib import contextmanager, suppress
from pathlib import Path

INSTALLED_AND_READY_S = 900
COMMAND_S = 120


def main():
    readme = Path("README.md").read_text()
    run, register, call, demo = re.findall(r"^```bash\n(.*?)^```", readme, re.M | re.S)

    with serving(run) as screen:
        register_and_find(*re.findall(r"^  (curl .*)", screen, re.M))
        register_and_find(*register.splitlines())
        print("The service was registered at one replica, and found at another.")
        assert "Hello from my-service\n" in paste(call)
        print("The proxy called it by name.")

    with serving(demo) as screen:
        folder = re.search(r"^logs: (.*)", screen, re.M)[1]
        assert "payments" in paste(f"source '{folder}/env'\nregistry services")
        print("The demo runs, and `registry` works in a second terminal.")


def register_and_find(register, find):
    registration = json.loads(paste(register))
    # This program types faster than a person, so it lets the other replica catch up.
    paste("curl --fail 'http://localhost:8110/services?consistent=true'")
    (instance,) = json.loads(paste(find))["instances"]
    assert instance["service_id"] == registration["service_id"]


@contextmanager
def serving(script):
    """Run a cluster, and yield its output once it is ready. Then press Ctrl-C."""
    with terminal(script) as (shell, output):
        deadline_s = time.monotonic() + INSTALLED_AND_READY_S
        while "\nready, " not in output.read_text():
            assert shell.poll() is None, "it ended before it was ready"
            assert time.monotonic() < deadline_s, "it did not get ready"
            time.sleep(0.1)
        yield output.read_text()
        os.killpg(shell.pid, signal.SIGINT)
        shell.wait(COMMAND_S)


def paste(script):
    """Run commands that must succeed, and return their standard output."""
    with terminal(script) as (shell, output):
        assert shell.wait(COMMAND_S) == 0
        return output.read_text()


@contextmanager
def terminal(script):
    """Yield a new shell and the file with its output, which a failure prints."""
    print(*(f"$ {line}" for line in script.splitlines()), sep="\n", flush=True)
    with tempfile.NamedTemporaryFile() as file, tempfile.TemporaryFile("w+") as errors:
        output = Path(file.name)
        shell = subprocess.Popen(
            ["bash", "-ec", script],
            stdin=subprocess.DEVNULL,
            stdout=file,
            stderr=errors,
            start_new_session=True,
        )
        try:
            yield shell, output
        except Exception:
            errors.seek(0)
            print(output.read_text(), errors.read(), flush=True)
            raise
        finally:
            # macOS refuses a signal to a group whose processes have all exited.
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(shell.pid, signal.SIGTERM)
            shell.wait(COMMAND_S)


if __name__ == "__main__":
    main()
