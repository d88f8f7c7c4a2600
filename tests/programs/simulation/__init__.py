"""The judge: whole clusters in virtual time, under faults, checked at every step.

The docstrings of the clients and judges say what they demand.

`--profile throttled` has slow disks, and `--profile uneven` gives the replicas
different timeouts. Both suit the workloads `lists` and `leases`.

`--readers 2` adds read replicas to any workload. Clients use them beside the members,
and the same judges apply. `readers.py` adds faults for them and their feeders, and
demands that the graceful stop of a feeder fails no write.

Two programs test the judges. `careless.py` plants one mistake at a time, and
`unrepaired.py` runs PySyncObj as released. Both must fail.
"""
