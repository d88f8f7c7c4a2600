"""The systemd unit, on a machine that the commands of deployment.md set up."""

import shlex
import subprocess
from collections.abc import Iterator

import pytest

from bench.launchers.releases import RELEASES
from bench.launchers.waiting import wait_until
from tests.deploy.booting import CREDENTIALS, SETTINGS, Machine, booted
from tests.support.pages import TOP, replaced, steps

pytestmark = [pytest.mark.docker, pytest.mark.before_release]

# After so many starts systemd gives up by default.
GIVEN_UP_AFTER = 5
UNIT = "/etc/systemd/system/service-registry.service"


@pytest.fixture(scope="module")
def machine() -> Iterator[Machine]:
    with booted() as one:
        yield one


def test_the_service_runs_as_its_own_user(machine: Machine) -> None:
    show = "systemctl show --property MainPID --value service-registry"
    process = machine.run(f"stat -c %U /proc/$({show})").strip()
    directory = machine.run("stat -c '%U %a' /var/lib/service-registry").strip()

    assert process == "service-registry"
    assert directory == "service-registry 700"


def test_clients_need_tls_and_a_token(machine: Machine) -> None:
    *_, check = steps("Under systemd", "docs/operations/deployment.md")
    _, said = machine.tried(f"cd {CREDENTIALS}\n{check}")
    ask = f"curl -si --cacert {CREDENTIALS}/ca.pem https://host1:8100/services"

    assert "a leads" in said
    assert machine.run(ask).startswith("HTTP/1.1 401")
    assert "ca.key" not in machine.run("ls -R /etc/service-registry /root")


def test_a_second_installation_keeps_the_process_and_the_settings(
    machine: Machine,
) -> None:
    show = f"systemctl show --property MainPID service-registry; cat {SETTINGS}"
    before = machine.run(show)

    assert "was not restarted" in machine.run("registry systemd install")
    assert machine.run(show) == before


def test_the_installation_reports_a_replica_that_fails(machine: Machine) -> None:
    # The settings are valid, but the unit may not write there.
    machine.run(f"""
        systemctl stop service-registry
        install --directory --owner service-registry /srv/elsewhere
        echo SERVICE_REGISTRY_DATA_DIR=/srv/elsewhere >> {SETTINGS}
    """)
    code, said = machine.tried("registry systemd install")
    machine.run(f"sed -i '$d' {SETTINGS}; systemctl restart service-registry")
    wait_until(machine.is_well, "its return")

    assert code == 1, said
    assert "ReadWritePaths= must name it" in said


def test_the_service_starts_after_a_wrong_setting_is_corrected(
    machine: Machine,
) -> None:
    show = "systemctl show --property NRestarts --value service-registry"
    machine.run(f"echo SERVICE_REGISTRY_BIND=nowhere >> {SETTINGS}")
    machine.run("systemctl restart service-registry")
    wait_until(
        lambda: int(machine.run(show)) > GIVEN_UP_AFTER, "tries", deadline_s=60.0
    )
    assert not machine.is_well()
    machine.run(f"sed -i '$d' {SETTINGS}")

    wait_until(machine.is_well, "its return")


def test_systemd_shows_the_state_and_ends_a_replica_that_hangs(
    machine: Machine,
) -> None:
    show = "systemctl show --value service-registry --property"
    wait_until(
        lambda: machine.run(f"{show} StatusText").startswith("leads"), "its state"
    )
    process = machine.run(f"{show} MainPID")
    machine.run(f"kill -STOP {process}")

    wait_until(
        lambda: machine.run(f"{show} MainPID") not in (process, "0\n"),
        "another process",
        deadline_s=180.0,
    )
    wait_until(machine.is_well, "its return")


def test_a_failed_backup_is_a_failed_service(machine: Machine) -> None:
    (hourly,) = steps("Every hour", "docs/operations/backups.md")
    wrong = replaced(hourly, {"backup.token": "shop.token"})
    code, said = machine.tried(f"cd {CREDENTIALS}\n{wrong}")
    assert code != 0
    assert "Nothing was installed" in said
    assert "service-registry-backup" not in machine.run("systemctl list-timers")

    machine.run(f"cd {CREDENTIALS}\n{hourly}")
    (check,) = steps("Check the backups", "docs/operations/backups.md")
    assert "is whole" in machine.run(check)
    save, files = "systemctl start service-registry-backup", "/var/backups/*/*.snap"
    assert int(machine.run(f"ls {files} | wc -l")) >= 2
    assert "service-registry-backup.timer" in machine.run("systemctl list-timers")

    machine.run(f"rm {files}")  # as if the volume were not mounted
    assert machine.tried(save)[0] != 0
    assert "service-registry-backup" in machine.run("systemctl --failed")
    log = machine.run("journalctl --unit service-registry-backup --output cat")
    assert "Is its volume mounted? Nothing was saved" in log
    machine.run("systemctl disable --now service-registry-backup.timer")


def test_the_data_moves_to_a_larger_disk(machine: Machine) -> None:
    """The unit lets the replica write there, and nowhere else."""
    register = "registry register moved 10.0.0.1 80 --ttl 0"
    machine.run(register)
    machine.run("install --directory /srv/service-registry")
    (move,) = steps("A disk is nearly full", "docs/operations/on-call.md")
    machine.run(move)

    wait_until(machine.is_well, "its return")
    assert "10.0.0.1" in machine.run("registry services moved")
    assert machine.run("ls /var/lib/service-registry") == ""
    assert "wal-" in machine.run("ls /srv/service-registry")


def test_the_service_stops_cleanly(machine: Machine) -> None:
    machine.run("systemctl stop service-registry")
    result = "systemctl show --property Result,ActiveState --value service-registry"

    assert set(machine.run(result).split()) == {"success", "inactive"}
    machine.run("systemctl start service-registry")
    wait_until(machine.is_well, "its return")


def shown(machine: Machine, name: str) -> str:
    return machine.run(f"systemctl show --value service-registry -p {name}").strip()


def test_the_unit_is_set_to_go_on_if_the_kernel_kills_a_worker(
    machine: Machine,
) -> None:
    assert shown(machine, "OOMPolicy") == "continue"


@pytest.fixture(params=["own unit", "released unit"])
def with_worker(machine: Machine, request: pytest.FixtureRequest) -> Iterator[Machine]:
    unit = own = machine.run(f"cat {UNIT}")
    if request.param == "released unit":
        # The last unit that was written before replicas had workers.
        file = f"{RELEASES['0.4.0']}:deploy/service-registry.service"
        unit = subprocess.check_output(["git", "show", file], cwd=TOP, text=True)

    def restart(text: str) -> None:
        machine.run(f"printf %s {shlex.quote(text)} > {UNIT}; systemctl daemon-reload")
        machine.run("systemctl restart service-registry")
        wait_until(machine.is_well, "its return")

    machine.run(f"echo HEALTH_CHECK_WORKERS=1 >> {SETTINGS}")
    restart(unit)
    check = "--check tcp --interval 0.1s --timeout 5s"
    machine.run(f"registry register web host1 8100 --id web {check}")
    yield machine
    machine.run(f"sed -i '$d' {SETTINGS}")
    restart(own)
    machine.run("registry deregister web")


def test_a_worker_is_replaced_and_ends_with_the_unit(with_worker: Machine) -> None:
    machine, pid = with_worker, shown(with_worker, "MainPID")
    limit = "systemctl set-property --runtime service-registry TasksMax"
    token = f'-H "Authorization: Bearer $(cat {CREDENTIALS}/ops.token)"'
    scrape = (
        f"curl -sf {token} --cacert {CREDENTIALS}/ca.pem https://host1:8100/metrics"
    )

    def value(name: str) -> float:
        line = machine.run(f"{scrape} | grep '^registry_health_{name} '")
        return float(line.split()[1])

    def go_on_checking() -> None:
        before = value("checks_total")
        wait_until(lambda: value("checks_total") > before + 5, "checks")

    def worker() -> int:
        wait_until(lambda: value("workers") == 1, "a worker")
        go_on_checking()
        return int(machine.run(f"cat /proc/{pid}/task/{pid}/children"))

    first = worker()
    assert machine.run(f"cat /proc/{first}/oom_score_adj") == "1000\n"
    machine.run(f"systemctl reload service-registry; {limit}=1; kill -KILL {first}")
    wait_until(lambda: value("worker_failures_total") >= 2, "a refused start")
    go_on_checking()
    machine.run(f"{limit}=infinity")
    second = worker()

    assert (shown(machine, "MainPID"), value("check_failures_total")) == (pid, 0)
    machine.run(f"systemctl stop service-registry; test ! -e /proc/{second}")
    assert shown(machine, "Result") == "success"
