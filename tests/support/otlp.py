"""A collector of OTLP over HTTP, which decodes with OpenTelemetry's own messages."""

from collections.abc import Iterator
from typing import Any

from opentelemetry.proto_json.collector.trace.v1.trace_service import (
    ExportTraceServiceRequest,
)

from tests.support.services.calling import Service


def spans_at(collector: Service) -> Iterator[tuple[Any, dict[str, Any]]]:
    """Yield each span that has arrived, with its attributes and its resource's."""
    for seen in collector.seen:
        assert seen.line == "POST /v1/traces"
        for group in ExportTraceServiceRequest.from_json(seen.body).resource_spans:
            assert group.resource is not None
            for scope in group.scope_spans:
                for span in scope.spans:
                    pairs: list[Any] = [*group.resource.attributes, *span.attributes]
                    values = {
                        one.key: one.value.string_value or one.value.int_value
                        for one in pairs
                    }
                    yield span, values
