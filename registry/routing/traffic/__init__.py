"""The rate, errors and latency of the calls that clients report.

The counts take two paths. In the diagram, lower-case names are modules, and "(log)"
marks a command in the Raft log:

by caller:             reports -> meter ---> NoteTraffic (log) --> meter, failing_calls
by version, instance:  reports -> counter -> NoteVersions (log) -> last_minute

``canaries.verdicts`` and ``service_states.charts`` read NoteVersions, too.
"""
