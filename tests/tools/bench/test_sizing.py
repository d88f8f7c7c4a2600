"""The advice that the scenario `sizing` calculates."""

from bench.scenarios.health.scale import Roles
from bench.scenarios.sizing import Advice, Clients, advise

CLIENTS = Clients(cores=50e-6, mb=0.04, leader_cores=1e-6)


def test_a_small_platform_needs_one_core_and_no_read_replica():
    cores, memory_mb = Roles(0.05, 0.02, 0.03), Roles(100, 90, 0)

    assert advise(1_000, cores, memory_mb, CLIENTS) == Advice(0, 1, 256, 0)


def test_a_large_platform_gets_cores_for_probes_and_a_spare_read_replica():
    cores, memory_mb = Roles(0.2, 0.1, 2.0), Roles(600, 400, 200)

    # Five cores of clients fill nine read replicas, which share 4 GB of connections.
    assert advise(100_000, cores, memory_mb, CLIENTS) == Advice(10, 4, 1280, 1280)
