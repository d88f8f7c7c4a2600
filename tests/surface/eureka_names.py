"""Eureka's API: each spelling of its routes, and its answers in JSON and in XML."""

from itertools import product

from tests.surface.answer_names import document_of, field_names, head_names, requested
from tests.surface.names import Names
from tests.surface.replica import EUREKA_INSTANCE

CHOICES = {
    "@class", "@enabled", "actionType", "app", "name", "overriddenStatus",
    "overriddenstatus", "status",
}  # fmt: skip
PARTS = {"app": "STOCK", "id": "stock-1", "instance_id": "stock-2", "vip": "stock"}
BASES = ("/eureka", "/eureka/", "/eureka/v2", "/eureka/v2/")
SECOND = {**EUREKA_INSTANCE, "instanceId": "stock-2", "port": 8081}
READS = (
    "/apps",
    "/apps/delta",
    "/apps/{app}",
    "/apps/{app}/{id}",
    "/instances/{id}",
    "/svips/{vip}",
    "/vips/{vip}",
)
# The life of an instance: method, path, query and body.
WRITES: tuple[tuple[str, str, str, object], ...] = (
    ("POST", "/apps/{app}", "", {"instance": SECOND}),
    ("PUT", "/apps/{app}/{instance_id}", "", None),
    ("PUT", "/apps/{app}/{instance_id}/metadata", "?word=red", None),
    ("PUT", "/apps/{app}/{instance_id}/status", "?value=OUT_OF_SERVICE", None),
    ("DELETE", "/apps/{app}/{instance_id}/status", "", None),
    ("DELETE", "/apps/{app}/{instance_id}", "", None),
)
# A client that sends no Accept gets XML.
FORMS = {"json": {"Accept": "application/json"}, "xml": {}}
ERRORS = (
    "GET /eureka/apps/UNKNOWN",
    "GET /eureka/instances/unknown",
    "PUT /eureka/apps/STOCK/unknown",
    "PUT /eureka/apps/STOCK/stock-1/status?value=unheard-of",
)


def eureka_names(url: str) -> Names:
    """Call each route of a replica that has the sample services."""
    names = _statuses(url)
    for path, (form, headers) in product(READS, FORMS.items()):
        names |= _answer(url, f"GET /eureka{path}", form, headers)
    for line in ERRORS:
        names |= _answer(url, line, "json", FORMS["json"])
    with requested(
        url, "GET /eureka/apps", None, {"Accept-Encoding": "gzip"}
    ) as answer:
        names |= head_names("GET /eureka/apps gzip", answer)
        names["GET /eureka/apps gzip root"] = " ".join(document_of(answer))
    return names


def _statuses(url: str) -> Names:
    names: Names = {}
    requests = [*(("GET", path, "", None) for path in READS), *WRITES]
    for base, end, (method, path, query, body) in product(BASES, ("", "/"), requests):
        route = f"{method} {base}{path}{end}"
        with requested(url, route.format(**PARTS) + query, body) as answer:
            answer.read()
            names[f"{route} status"] = str(answer.status)
    return names


def _answer(url: str, route: str, form: str, headers: dict[str, str]) -> Names:
    with requested(url, route.format(**PARTS), None, headers) as answer:
        name = f"{route} {form}"
        fields = field_names(name, [document_of(answer)], CHOICES)
        return head_names(name, answer) | fields
