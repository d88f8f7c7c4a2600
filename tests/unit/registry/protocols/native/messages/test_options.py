"""Query options and conditions."""

import pytest
from yarl import URL

from registry.discovery.reads import EVERY, HEALTHY, PLAIN, Consistency, InstanceFilter
from registry.errors import InvalidField
from registry.http.answers import is_unchanged
from registry.model import Status
from registry.protocols.native.messages import options


def _service(query: str) -> tuple[InstanceFilter, Consistency]:
    return options.service_options(URL(f"/services/web?{query}", encoded=True))


@pytest.mark.parametrize("query", ["", "status=healthy", "consistent=false", "x=y"])
def test_the_default_filter_is_always_the_same_object(query: str) -> None:
    wanted, consistency = _service(query)

    assert wanted is HEALTHY
    assert consistency is PLAIN


def test_the_order_of_tags_and_metadata_does_not_matter() -> None:
    asked = _service("tag=b&tag=a&tag=b&metadata.y=1&metadata.x=2")[0]

    assert asked == _service("metadata.x=2&metadata.y=1&tag=a&tag=b")[0]
    assert _service("status=all")[0] is EVERY


@pytest.mark.parametrize(
    ("query", "field"), [("after=a&after=b", "after"), ("limit=1&limit=1", "limit")]
)
def test_an_option_may_be_given_once(query: str, field: str) -> None:
    with pytest.raises(InvalidField) as caught:
        options.services_options(URL(f"/services?{query}", encoded=True))

    assert caught.value.field == field


def test_a_page_has_up_to_a_thousand_services() -> None:
    page, _ = options.services_options(URL("/services"))

    assert (page.after, page.limit) == ("", 1000)


def test_all_options() -> None:
    wanted, consistency = _service(
        "status=all&tag=a&tag=b&zone=z&metadata.k=v&metadata.k.x=1"
        "&version=v2&consistent&min_index=7"
    )

    assert wanted == InstanceFilter(
        status=None,
        tags=("a", "b"),
        labels=(("zone", "z"), ("version", "v2")),
        metadata=(("k", "v"), ("k.x", "1")),
    )
    assert consistency == Consistency(consistent=True, min_index=7)


@pytest.mark.parametrize(
    ("written", "seconds"),
    [
        ("30", 30),
        ("+30+", 30),
        ("30+s", 30),
        ("1.5s", 1.5),
        ("500ms", 0.5),
        ("2min", 120),
        ("5 minutes", 300),
        ("30sec", 30),
        ("1m30s", 90),  # Go
        ("0s", 0),
        ("PT1M30S", 90),  # Java
        ("PT0.5S", 0.5),
    ],
)
def test_a_duration_as_people_and_programs_write_it(
    written: str, seconds: float
) -> None:
    asked = URL(f"/services/web?index=1&wait={written}", encoded=True)

    assert options.blocking_options(asked) == options.Blocking(1, seconds)


@pytest.mark.parametrize(
    "written", ["", "s", "x", "-1s", "1 2", "1month", "1,5s", "PT", "9" * 400, "601"]
)
def test_what_is_no_duration_is_refused(written: str) -> None:
    with pytest.raises(InvalidField, match="wait must be a duration such as"):
        options.blocking_options(URL("/services/web").with_query(index=1, wait=written))


@pytest.mark.parametrize(
    ("written", "meant"),
    [("yes", True), ("On", True), ("", True), ("no", False), ("+0", False)],
)
def test_a_flag_as_people_write_it(written: str, *, meant: bool) -> None:
    assert _service(f"consistent={written}")[1].consistent is meant


def test_a_list_of_services_may_have_commas() -> None:
    asked = URL("/events?service=a,+b,&service=c", encoded=True)

    assert options.watched_options(asked)[0] == {"a", "b", "c"}


@pytest.mark.parametrize("written", ["", "+", ","])
def test_an_empty_service_does_not_mean_all(written: str) -> None:
    with pytest.raises(InvalidField, match="service is empty; leave it out for all"):
        options.watched_options(URL(f"/events?service={written}", encoded=True))


def test_a_single_status() -> None:
    assert _service("status=Unhealthy")[0].status is Status.UNHEALTHY
    assert _service("status=unhealthy")[0].status is Status.UNHEALTHY


@pytest.mark.parametrize(
    ("query", "field"),
    [
        ("status=sick", "status"),
        ("stale=true&consistent=true", "stale"),
        ("stale=2", "stale"),
        ("min_index=1e3", "min_index"),
        ("min_index=%2B1", "min_index"),
        ("min_index=" + "9" * 5000, "min_index"),
        ("min_index=9223372036854775808", "min_index"),
        ("min_index=%C2%B2", "min_index"),
        ("min_index=", "min_index"),
        ("status=", "status"),
        ("status=all&status=healthy", "status"),
        ("status=all&status=all", "status"),
        ("zone=a&zone=b", "zone"),
        ("min_index=1&min_index=2", "min_index"),
        ("stale&stale", "stale"),
        ("consistent=1&consistent=0", "consistent"),
    ],
)
def test_an_invalid_value_is_refused_with_the_name_of_its_option(
    query: str, field: str
) -> None:
    with pytest.raises(InvalidField) as caught:
        _service(query)

    assert caught.value.field == field


@pytest.mark.parametrize(
    ("sent", "unchanged"),
    [
        (None, False),
        ('W/"7"', True),
        ('"7"', True),
        ('W/"6", W/"7"', True),
        ('W/"7-gzip"', True),
        ('"7-br"', True),
        ('"7-8"', False),
        ("*", True),
        ('W/"77"', False),
        ("", False),
        ("7", False),
    ],
)
def test_etags_are_compared_weakly(sent: str | None, *, unchanged: bool) -> None:
    assert is_unchanged(sent, 'W/"7"') is unchanged


def test_the_header_with_the_last_event_id_outranks_the_option() -> None:
    began = URL("/events?last_event_id=cafe-1")

    assert options.last_event_id({"Last-Event-ID": "cafe-9"}, began) == "cafe-9"
    assert options.last_event_id({}, began) == "cafe-1"


@pytest.mark.parametrize("written", ["null", "undefined", ""])
def test_javascript_without_an_id_begins_at_the_start(written: str) -> None:
    asked = URL(f"/events?last_event_id={written}")

    assert options.last_event_id({}, asked) == ""


@pytest.mark.parametrize(
    ("asked", "about"),
    [
        ("shop", "shop"),
        (" shop ", "shop"),
        ("http://10.0.0.7:9000/orders", "10.0.0.7:9000"),
        ("https://me:secret@[fd00::a]:9000", "[fd00::a]:9000"),
    ],
)
def test_a_question_may_be_a_url(asked: str, about: str) -> None:
    assert options.QUESTION.read(URL("/why").with_query(q=asked).query) == about
