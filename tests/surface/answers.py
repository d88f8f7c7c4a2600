"""Records what a replica answers to the main requests, field by field and in order.

    python -m tests.surface.answers

writes `answers.txt` again. Look at what it changed: a field that vanished or moved is
a mistake, as clients may depend on it. A new field is fine.
"""

import json
import re
from http.client import HTTPConnection
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.parse import urlsplit

from bench.launchers.cluster import process_cluster
from tests.formats.asking import NO_CALLER

RECORD = Path(__file__).parent / "answers.txt"

SMALL = {"service_id": "small", "name": "web", "host": "10.0.0.1", "port": 80}
LARGE = {
    "service_id": "large",
    "name": "web",
    "host": "fd00::7",
    "port": 8080,
    "metadata": {"word": "grün", "whole": 7, "part": 0.25, "flag": True},
    "tags": ["blue", "eu"],
    "zone": "eu-1a",
    "weight": 3,
    "version": "blue-2",
    "ttl_seconds": 60,
}
REPORT = {"service": "web", "instance": "small", "outcome": "success"}
# In this order: each finds what those before it have left.
REQUESTS: tuple[tuple[str, object], ...] = (
    ("GET /health", None),
    ("GET /ready", None),
    ("POST /register", SMALL),
    ("POST /register", LARGE),
    ("GET /services", None),
    ("GET /services/web?zone=eu-1a", None),
    ("POST /heartbeat/small", None),
    ("POST /heartbeat/large", {"status": "unhealthy", "note": "full"}),
    ("GET /services/web", None),
    ("GET /route/web", None),
    ("POST /report", REPORT),
    ("POST /instances/small/drain", {"reason": "new disk", "seconds": 60}),
    ("POST /breakers/web/large/force-open", {"reason": "wrong prices"}),
    ("GET /services/web?status=all&tag=blue", None),
    ("GET /instances/small", None),
    ("GET /instances/large", None),
    ("GET /breakers", None),
    ("DELETE /deregister/large", None),
    ("GET /services/web?status=all", None),
    ("GET /services/web/history", None),
    ("GET /services/web/policy", None),
    ("GET /why?q=web", None),
    ("GET /cluster", None),
    ("POST /heartbeat/large", None),
    ("DELETE /deregister/large", None),
    ("POST /register", {**SMALL, "port": 0}),
    ("POST /register", {**SMALL, "name": "other"}),
    ("POST /register", "no object"),
    ("GET /services/web?status=wrong", None),
    ("GET /route/web", None),
    ("GET /nowhere", None),
    ("DELETE /services", None),
    ("GET /refusals?name=other", None),
)
# What differs between runs and versions, and wording for people.
CHANGING = (
    (r'"(title|detail|text|advice)":"(\\.|[^"\\])*"', r'"\1":"*"'),
    (r'"cluster_id":"\w+"', '"cluster_id":"*"'),
    (r'"version":"\d+\.\d+\.\d+"', '"version":"*"'),
    (r'"(\w*index|\w*schema|generation|epoch|term)":\d+', r'"\1":0'),
    (r'"(time_ms|\w+_age_ms|sync_p99_ms)":(null|[\d.]+)', r'"\1":0'),
    (r'"(disk_free_\w+)":(null|\d+)', r'"\1":0'),
    # These limits follow the machine's memory.
    (r'"(max_keys|max_size_bytes)":\d+', r'"\1":0'),
    (r"\d{4}-\d\d-\d\dT[\d:]+Z", "TIME"),
    (r"127\.0\.0\.1:\d+", "ADDRESS"),
)
# Headers of every answer, made by the server below.
COMMON = {"Content-Length", "Content-Type", "Date", "Server"}


def answers(url: str) -> str:
    """Send all requests; return them with their answers."""
    return "\n".join(_exchange(url, *request) for request in REQUESTS)


def _exchange(url: str, line: str, body: object) -> str:
    sent = "" if body is None else json.dumps(body, ensure_ascii=False)
    connection = HTTPConnection(urlsplit(url).netloc, timeout=30.0)
    try:
        method, path = line.split()
        # Callers are noted once a second, so `/why` would show this one only at times.
        connection.request(method, path, body=sent.encode(), headers=NO_CALLER)
        answer = connection.getresponse()
        told = answer.read().decode()
    finally:
        connection.close()
    for pattern, replacement in CHANGING:
        told = re.sub(pattern, replacement, told)
    headers = sorted({*answer.headers} - COMMON)
    status = f"{answer.status} {answer.headers['Content-Type']} {' '.join(headers)}"
    return f"{line} {sent}".strip() + f"\n{status}\n{told}\n"


if __name__ == "__main__":
    with TemporaryDirectory() as folder, process_cluster(Path(folder), size=1) as one:
        RECORD.write_text(answers(one.urls[0]))
