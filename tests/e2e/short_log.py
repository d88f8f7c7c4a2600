"""The registry with a snapshot after each 512 KiB of log, so that tests write less."""

from functools import partial

from cluster.config import KIB, ClusterConfig, Limits
from registry import cli
from registry.node import replica

if __name__ == "__main__":
    limits = Limits(snapshot_log_min_bytes=512 * KIB, trailing_entries=10)
    replica.ClusterConfig = partial(ClusterConfig, limits=limits)
    cli.main()
