"""Every log line becomes a row that fits its columns."""

import orjson
from hypothesis import given
from hypothesis import strategies as st

from registry.telemetry.log_format import LineRenderer
from registry.telemetry.sinks.entry import MAX_CHARS, LogEntry, read, units
from tests.support.sinks.fake import log_line


def test_common_fields_have_columns_and_the_rest_is_json() -> None:
    line = log_line(7, service_id="x", service_name="web", cause="registered", port=80)

    assert read(line) == LogEntry(
        event_id="00000000-0000-4000-8000-000000000007",
        timestamp="2026-01-22T23:54:00.000Z",
        level="info",
        service="service-registry",
        message="Service registered",
        service_id="x",
        service_name="web",
        node="a",
        seq=7,
        attributes='{"cause":"registered","port":80}',
    )


def test_a_long_traceback_is_cut_at_its_beginning() -> None:
    try:
        raise ValueError("the reason" + "\n\t" * 6_000 + "the end")
    except ValueError:
        event = {"event": "Broke", "exc_info": True, "peer": "b"}
        line = LineRenderer(console=False).render(event)
    entry = read(line.encode())
    attributes = orjson.loads(entry.attributes or "")

    assert units(entry.attributes or "") <= MAX_CHARS["attributes"]
    assert attributes["exception"].rstrip().endswith("the end")
    assert attributes["peer"] == "b"


@given(
    st.dictionaries(
        st.text(st.characters(codec="utf-8"), max_size=20),
        st.text(st.characters(codec="utf-8"), max_size=2_000) | st.integers(0, 9),
        max_size=20,
    )
)
def test_every_value_fits_its_column(fields: dict[str, object]) -> None:
    entry = read(orjson.dumps({**fields, "timestamp": "2026-01-22T23:54:00.000Z"}))

    for name, most in MAX_CHARS.items():
        assert units(getattr(entry, name) or "") <= most
    if entry.attributes is not None:
        assert isinstance(orjson.loads(entry.attributes), dict)
