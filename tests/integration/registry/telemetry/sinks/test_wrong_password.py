"""Replicas with a wrong password do not lock the account in SAP HANA."""

import os
from collections.abc import Iterator
from importlib.util import find_spec
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from bench.launchers.waiting import wait_until
from registry.commands.root import root
from registry.config.settings import ClusterSettings, Config, HanaConfig
from registry.node import log_shipping
from registry.telemetry import logs
from registry.telemetry.sinks.shipper import Shipper
from tests.support.sinks.fake import log_line
from tests.support.sinks.hana_emulator import HanaEmulator

PASSWORD = "Secret1234"

pytestmark = pytest.mark.skipif(
    find_spec("hdbcli") is None and "CI" not in os.environ,
    reason="SAP has no driver for this platform",
)


@pytest.fixture
def database() -> Iterator[HanaEmulator]:
    """Run a database without a table."""
    with HanaEmulator("LOGGER", PASSWORD) as running:
        yield running


class Machine:
    """One replica's log shipping, with its password in a file."""

    def __init__(self, database: HanaEmulator, folder: Path) -> None:
        self.password = folder / "password"
        self.environment = {
            "HANA_ODATA_URL": f"hdbsql://127.0.0.1:{database.port}",
            "HANA_USERNAME": "LOGGER",
            "HANA_PASSWORD_FILE": str(self.password),
            "SERVICE_REGISTRY_DATA_DIR": str(folder),
        }
        self._config = Config(
            cluster=ClusterSettings(data_dir=str(folder)),
            hana=HanaConfig(
                odata_url=self.environment["HANA_ODATA_URL"],
                username="LOGGER",
                password_file=str(self.password),
            ),
        )

    def start(self) -> Shipper:
        """Begin to ship a line."""
        shipper = log_shipping.begin(self._config)
        assert shipper is not None
        shipper.start()
        shipper.writer.put(log_line(1).decode())
        return shipper

    def run(self, *command: str) -> Result:
        """Run a command on this machine."""
        return CliRunner().invoke(root, command, env=self.environment)


def is_refused(shipper: Shipper) -> bool:
    """Tell if the replica says that it waits after a refused login."""
    return "log_login_refused" in shipper.problems()


def test_a_replica_tries_a_wrong_password_once_and_goes_on_after_a_check(
    database: HanaEmulator, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(logs, "copy_to", lambda writer: None)
    machine = Machine(database, tmp_path)
    machine.password.write_text(PASSWORD)
    assert "made table" in machine.run("hana", "init").output
    machine.password.write_text("wrong-word")
    for _ in range(2):
        shipper = machine.start()
        wait_until(lambda: is_refused(shipper), "the refusal")  # noqa: B023
        assert shipper.counters()["hana_login_refused"] == 1.0
        shipper.stop(5.0)
    assert database.refused_logins == 1

    check = machine.run("hana", "check")
    assert check.exit_code == 3
    assert "refused before, and is tried once" in check.output
    assert "locks an account after a few failed logins" in check.output
    assert "wrong-word" not in check.output
    assert database.refused_logins == 2

    # As after an account was unlocked.
    database.password = "wrong-word"
    check = machine.run("hana", "check")
    assert (check.exit_code, check.output.count("wrote a line")) == (0, 1)
    shipper = machine.start()
    wait_until(lambda: len(database.rows) >= 2, "the line of the replica")
    shipper.stop(5.0)
    assert database.refused_logins == 2
