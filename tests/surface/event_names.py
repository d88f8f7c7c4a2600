"""`GET /events`: its headers, and the fields of each kind of event.

`age` is left out: it comes only after a cluster has had no leader for some seconds.
"""

import json
import signal
from collections import defaultdict
from collections.abc import Iterator
from http.client import HTTPResponse
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.launchers.cluster import ALONE, process_cluster
from tests.surface.answer_names import field_names, head_names, requested
from tests.surface.names import Names
from tests.surface.replica import BARE, write

CHOICES = {"breaker", "reason", "status"}
ROUTE = "GET /events"

# The lines of an event, by their field: event, data, id or retry.
Event = dict[str, str]


def event_names(url: str) -> Names:
    """Follow a service of a replica that has the sample services."""
    write(url, "POST /register", {**BARE, "service_id": "leaving", "port": 81})
    with requested(url, f"{ROUTE}?service=shop") as stream:
        names = head_names(ROUTE, stream)
        events = list(_block(stream))
        write(url, "DELETE /deregister/leaving")
        events += _block(stream)
    with requested(url, f"{ROUTE}?service=shop&last_event_id=other-1") as stream:
        events += _block(stream)
    events += _events_of_a_stop()
    documents = defaultdict(list)
    for event in events:
        names |= {f"line {field}": "present" for field in event}
        if "data" in event:
            documents[event.get("event")].append(json.loads(event["data"]))
    for kind, found in documents.items():
        names |= field_names(f"event {kind}", found, CHOICES)
    return names


def _events_of_a_stop() -> list[Event]:
    """Stop a replica of its own, as other tests need the shared one."""
    with (
        TemporaryDirectory() as folder,
        process_cluster(Path(folder), size=1) as one,
        requested(one.urls[0], ROUTE) as stream,
    ):
        events = list(_block(stream))
        one[ALONE].send(signal.SIGTERM)
        return [*events, *_block(stream)]


def _block(stream: HTTPResponse) -> Iterator[Event]:
    """Yield the events up to one that has an id, or to the end of the stream."""
    event: Event = {}
    for line in stream:
        field, _, value = line.decode().rstrip("\n").partition(": ")
        if field:
            event[field] = value
        elif not value:
            yield event
            if "id" in event and "data" in event:  # A keep-alive has only an id.
                return
            event = {}
