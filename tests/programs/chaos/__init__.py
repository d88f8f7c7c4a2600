"""The registry as it ships, under real faults: beds, faults, clients, checkers.

- A *bed* runs the cluster, and offers faults as verbs. The default bed runs processes,
  with relays as their network. In the bed of containers, the kernel drops and delays
  packets.
- `nemesis.py` plans the faults from the seed, and `episodes.py` lists them.
- The *evidence* has one JSON line for each call and fault. *Checkers* are pure
  functions of that file, so `--judge evidence.jsonl` judges a run again. Each file in
  `checkers/` says what its checker demands.

A run also fails if the cluster is not ready again after a fault.

With `--readers 2`, read replicas take all clients, and the faults of a follower hit a
feeder. Only the bed of processes has read replicas.

To extend it:

- A verb needs a method of `Bed`, its name in the `verbs` of each bed that supports it,
  and its undoing in `REMEDIES`.
- A fault needs a row in `HARMS`. This changes the plans of all seeds.
- A checker needs a row in `CHECKERS`, and a defect that it must find.
- A planted defect needs a row in `DEFECTS` (`tests/support/processes/planted.py`), and
  in `SCRIPTS` (`test_planted_defects.py`).

Disk and clock faults come from a preloaded library, which works with the program that
ships (`beds/shim.py`). The library cannot show what the kernel itself would lose.
LazyFS or another FUSE file system would need root, and a mount that may hang.

Registrations choose their own ids, so that a call without a response still has a known
subject.
"""
