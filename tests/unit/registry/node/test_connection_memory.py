"""How many connections fit, as the process grows and shrinks."""

from registry.node.connection_memory import ConnectionMemory

MIB = 1024**2


def test_connections_go_only_while_the_process_grows_beyond_its_ceiling() -> None:
    memory = ConnectionMemory(512 * MIB, has_tls=True)
    assert memory.fitting(400 * MIB, 3_000) > 3_500

    fitting = memory.fitting(470 * MIB, 4_000)
    assert 3_800 < fitting < 4_000
    assert memory.fitting(470 * MIB, fitting) == fitting
    assert memory.fitting(480 * MIB, fitting) < fitting - 200


def test_connections_fit_again_although_the_process_has_not_shrunk() -> None:
    memory = ConnectionMemory(512 * MIB, has_tls=True)
    fitting = memory.fitting(478 * MIB, 4_000)
    assert memory.fitting(478 * MIB, 10) == fitting


def test_memory_that_was_returned_does_not_count_twice() -> None:
    memory = ConnectionMemory(512 * MIB, has_tls=True)
    empty = memory.fitting(160 * MIB, 0)
    memory.fitting(465 * MIB, 4_000)
    assert memory.fitting(160 * MIB, 0) <= empty + 10


def test_close_to_the_limit_no_further_connection_may_stay() -> None:
    for resident_mib, may_stay in ((470, 100), (480, 0)):
        memory = ConnectionMemory(512 * MIB, has_tls=True)
        fitting = memory.fitting(resident_mib * MIB, 4_000)

        assert memory.fitting(resident_mib * MIB, fitting + 100) == fitting + may_stay
