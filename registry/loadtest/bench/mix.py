"""The workload of a run, and how it is divided between the generator's processes."""

from msgspec import Struct

MAX_INSTANCES = 125_000
# A simulated caller watches CALLED services. In each of its reports, it claims CALLS
# calls to each instance of these services.
CALLED, CALLS = 5, 2


class Mix(Struct, frozen=True):
    """What the simulated instances do. Each percentage refers to all instances."""

    ttl_seconds: float = 30.0
    lookups_per_second: float = 0.2
    callers_pct: float = 20.0
    restarts_pct_per_minute: float = 5.0
    checked_pct: float = 0.0


class Share(Struct, frozen=True):
    """The part of the workload that one generator process produces."""

    mix: Mix
    # Service names begin with ``prefix``. ``run_id`` and ``port`` are unique to the
    # run.
    prefix: str
    run_id: str
    port: int
    # For health checks: the host at which the replicas reach this process, and the
    # address on which this process listens.
    check_host: str
    listen_host: str
    process: int
    processes: int
