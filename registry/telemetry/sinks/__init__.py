"""Log shipping: where log lines go besides stdout.

    log line -> queue -> backlog, with its spool on disk -> delivery -> sink

A sink is one file with one class (see ``Sink`` in ``sink.py``), and one line in
``SINKS`` below. A sink's module is imported only if the sink is used, since the SQL
sink needs an extra library.
"""

# Maps the name of each transport to the module and class of its sink.
SINKS: dict[str, str] = {
    "odata": "registry.telemetry.sinks.odata:ODataSink",
    "hdbcli": "registry.telemetry.sinks.hana:HanaSink",
    "jsonl": "registry.telemetry.sinks.jsonl:JsonLinesSink",
}
