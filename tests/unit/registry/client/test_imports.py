import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.pages import TOP


@pytest.mark.slow
def test_modules_can_be_used_without_an_import_of_their_own() -> None:
    program = (
        "import registry.client as client\n"
        "assert client.errors.Refused is client.Refused\n"
        "assert client.aio.AsyncRegistry is client.AsyncRegistry\n"
        "assert not hasattr(client, 'no_such_name')\n"
    )

    # In a process of its own, as the modules of this one are imported already.
    subprocess.run([sys.executable, "-c", program], check=True)


def test_errors_and_plain_types_do_not_wait_for_aiohttp() -> None:
    program = (
        "import sys\n"
        "from registry.client import Change, Instance, Refused\n"
        "assert 'aiohttp' not in sys.modules\n"
    )

    subprocess.run([sys.executable, "-c", program], check=True)


@pytest.mark.parametrize("name", ["aiohttp", "json", "typing"])
@pytest.mark.parametrize("is_program", [True, False])
@pytest.mark.slow
def test_a_file_that_hides_a_module_is_named(
    name: str, is_program: bool, tmp_path: Path
) -> None:
    """As when a person saves an example as `aiohttp.py`, or has one beside it."""
    hiding = tmp_path / f"{name}.py"
    program = hiding if is_program else tmp_path / "shop.py"
    hiding.write_text("")
    program.write_text("from registry.client import Registry\n")
    done = subprocess.run(
        [sys.executable, program], cwd=tmp_path,
        env={"PYTHONPATH": str(TOP)},  # Coverage would import these modules first.
        capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip

    last = done.stderr.splitlines()[-1]
    assert last == f"ImportError: {hiding} hides the module {name!r}: rename your file"
