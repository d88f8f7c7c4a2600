"""Request bodies: every bound is named, every type is strict."""

from contextlib import suppress

import orjson
import pytest
from hypothesis import given
from hypothesis import strategies as st

from registry.errors import InvalidField, InvalidJson
from registry.http.reading import parse
from registry.model import RegistrationRequest
from registry.protocols.registrations import registration
from registry.state.catalog import limits

MINIMAL = {"name": "web", "host": "10.0.0.1", "port": 80}

json_values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(),
    lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner),
    max_leaves=10,
)
FIELDS = list(RegistrationRequest.__struct_fields__)


def _parse(**changes: object) -> object:
    return registration.parse(orjson.dumps({**MINIMAL, **changes}))


def test_three_fields_are_enough() -> None:
    request = registration.parse(orjson.dumps(MINIMAL))

    assert (request.name, request.host, request.port) == ("web", "10.0.0.1", 80)
    assert request.service_id is None
    assert request.ttl_seconds is None


def test_a_ttl_of_minus_nothing_is_nothing() -> None:
    request = registration.parse(
        b'{"name": "web", "host": "h", "port": 80, "ttl_seconds": -0.0}'
    )

    assert str(request.ttl_seconds) == "0.0"


@pytest.mark.parametrize(
    "field", ["health_endpoint", "metadata", "service_id", "tags", "ttl_seconds"]
)
def test_null_means_absent(field: str) -> None:
    assert _parse(**{field: None}) == _parse()


@pytest.mark.parametrize(
    ("field", "value", "says"),
    [
        ("name", None, "is missing"),
        ("name", "", "is empty"),
        ("name", "a/b", "begin with a letter"),
        ("name", "we\nb", "begin with a letter"),
        ("name", 7, "must be a string, not an integer"),
        ("host", None, "is missing"),
        ("host", 7, "must be a string, not an integer"),
        ("host", "a b", "an IPv4 address"),
        ("host", "h@evil", "an IPv4 address"),
        ("host", "..%%[[]]", "labels of 1 to 63"),
        ("port", None, "is missing"),
        ("port", "", "port is empty"),
        ("port", "$PORT", "from 1 to 65535, not a string"),
        ("port", True, "not a boolean"),
        ("port", 80.5, "not a fraction"),
        ("port", 0, "from 1 to 65535"),
        ("port", 65_536, "from 1 to 65535"),
        ("service_id", "../x", "1 to 128 letters"),
        ("ttl_seconds", 0.5, "0 (permanent) or from 1 to 2592000"),
        ("ttl_seconds", -1, "0 (permanent)"),
        ("ttl_seconds", True, "must be a duration such as 90"),
        ("health_endpoint", "health", "begin with one /"),
        ("health_endpoint", "/a b", "hold no space"),
        ("health_endpoint", "//evil/", "begin with one /"),
        ("health_endpoint", "http://evil:80/", "registered host and port"),
        ("health_endpoint", "/" * 2049, "at most 2048"),
        ("tags", "blue,eu", "list of strings, such as"),
        ("tags", ["a"] * 129, "at most 128"),
        ("tags", [1], "must be a string, not an integer"),
        ("tags", ["x" * 1025], "at most 1024"),
        ("tags", [f"{i:0512}" for i in range(32)], "at most 16384 bytes together"),
        ("zone", "z" * 129, "at most 128"),
        ("version", "1\x00", "printable"),
        ("weight", 65_536, "from 0 to 65535"),
        ("weight", False, "not a boolean"),
        ("metadata", [1], "an object, not a list"),
        ("metadata", {f"k{i}": 1 for i in range(65)}, "at most 64 keys"),
        ("metadata", {"": 1}, "keys must have 1 to 128"),
        ("metadata", {f"k{i}": "x" * 1000 for i in range(9)}, "at most 8192 bytes"),
    ],
)
def test_a_bound_is_named_with_its_field(field: str, value: object, says: str) -> None:
    with pytest.raises(InvalidField) as caught:
        _parse(**{field: value})

    assert caught.value.field == field
    assert caught.value.detail.startswith(f"{field} ")
    assert says in caught.value.detail


@pytest.mark.parametrize("value", [[], {"deep": 1}, 1e30, -1e30, "x" * 1025])
def test_a_metadata_value_is_named_by_its_key(value: object) -> None:
    with pytest.raises(InvalidField) as caught:
        _parse(metadata={"k": value})

    assert caught.value.field == "metadata.k"


@pytest.mark.parametrize("number", [2**64, 2**64 + 1, 10**30, -(2**63) - 1, -(2**64)])
def test_whole_numbers_beyond_64_bits_are_no_metadata(number: int) -> None:
    body = b'{"name": "web", "host": "h", "port": 1, "metadata": {"k": %d}}' % number

    with pytest.raises(
        InvalidField, match="-9223372036854775808 to 184467440737095516"
    ):
        registration.parse(body)


def test_a_number_beyond_64_bits_is_no_port() -> None:
    body = b'{"name": "web", "host": "h", "port": 1' + b"0" * 30 + b"}"

    with pytest.raises(InvalidField, match="beyond 64 bits"):
        registration.parse(body)


def test_everything_at_its_bound_is_taken() -> None:
    request = registration.parse(
        orjson.dumps(
            {
                "name": "n" * limits.MAX_NAME_LENGTH,
                "host": ".".join(["h" * 63] * 3 + ["h" * 61]),
                "port": limits.MAX_PORT,
                "service_id": "i" * limits.MAX_SERVICE_ID_LENGTH,
                "ttl_seconds": 2_592_000,
                "tags": [f"{i:060}" for i in range(limits.MAX_TAGS)],
                "metadata": {
                    "a": True,
                    "b": 2**64 - 1,
                    "c": -1.5,
                    "d": "é" * 1024,
                    "e": -(2**63),
                },
                "weight": 0,
                "health_endpoint": "/" + "h" * 2047,
            }
        )
    )

    assert request.metadata["a"] is True
    assert len(request.tags) == limits.MAX_TAGS


def test_tags_are_kept_once() -> None:
    assert registration.parse(
        orjson.dumps({**MINIMAL, "tags": ["b", "a", "b"]})
    ).tags == ("b", "a")


@given(st.sampled_from(FIELDS), json_values)
def test_any_json_in_any_field_is_taken_or_refused_by_name(
    field: str, value: object
) -> None:
    try:
        body = orjson.dumps({**MINIMAL, field: value})
    except TypeError:  # Beyond 64 bits, or a lone surrogate: no JSON of orjson's.
        return
    try:
        registration.parse(body)
    except InvalidField as error:
        named = error.field
    else:
        named = field
    assert named.startswith(field)


@given(st.binary(max_size=200))
def test_any_bytes_are_taken_or_refused_as_json(body: bytes) -> None:
    with suppress(InvalidJson, InvalidField):
        registration.parse(body)


@pytest.mark.parametrize("body", [b"[", b"[]", b'{"name": 1}', b"\xff", b""])
def test_an_unreadable_body_names_no_registration(body: bytes) -> None:
    assert parse.claimed(body) == {}


def test_blanks_around_a_name_do_not_hide_what_a_body_was_about() -> None:
    assert parse.claimed(b'{"Name": " web\\n"}') == {"name": "web"}
