"""The registry with a snapshot after each 512 KiB of log, so that tests write less."""

from cluster.config import KIB, Limits
from registry import cli
from registry.node import memory

if __name__ == "__main__":
    limits = Limits(snapshot_log_min_bytes=512 * KIB, trailing_entries=10)
    memory.log_limits = lambda _: limits
    cli.main()
