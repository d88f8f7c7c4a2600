"""The recipe for systemd of "Test your cluster", with a cluster of one replica."""

import pytest

from tests.deploy.booting import CREDENTIALS, booted
from tests.support.pages import steps

pytestmark = [pytest.mark.docker, pytest.mark.before_release]

OPERATOR = f"""
cd {CREDENTIALS}
export SERVICE_REGISTRY_URL=https://host1:8100
export SERVICE_REGISTRY_TOKEN_FILE=ops.token SERVICE_REGISTRY_CA_FILE=ca.pem
"""
SSH = """#!/bin/sh
[ "$1" = host1 ] && shift && exec "$@"
"""


def test_a_load_test_and_a_drill_under_systemd(tell):
    bench, drill = steps("Under systemd", "docs/operations/testing.md")
    with booted() as machine:
        machine.run(f"install <(echo '{SSH}') /usr/local/bin/ssh")

        small = "--yes --up-to 500 --for 3 --p99-ms 2000"
        said = machine.run(f"{OPERATOR}{bench.strip()} {small}")
        assert "carries 500 instances" in said

        said = machine.run(OPERATOR + drill.replace("drill", "drill --yes"))
        tell(said)
        assert "Passed 3 faults" in said
        restarts = machine.run("systemctl show -P NRestarts service-registry")
        assert (int(restarts), machine.is_well()) == (3, True)
