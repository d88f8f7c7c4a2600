"""The expression language of ``filter``."""

import re

import pytest

from registry.errors import InvalidField
from registry.protocols.consul.reading.filtering.expressions import parse_filter
from registry.protocols.consul.reading.filtering.selectors import SERVICE_HEALTH

ENTRY = {
    "Node": {"Node": "n1", "Meta": {}},
    "Service": {
        "Service": "web",
        "Tags": ["a", "not"],
        "Port": 80,
        "Meta": {"env": "prod", "a.b": "1.2"},
        "TaggedAddresses": {"lan": {"Address": "10.0.0.1", "Port": 81}},
        "EnableTagOverride": False,
    },
    "Checks": [{"Status": "passing"}, {"Status": "critical"}],
}


@pytest.mark.parametrize(
    ("text", "holds"),
    [
        ('Service.Service == "web"', True),
        ("Service.Service!=web", False),
        ("Service.Port == 80 and Service.EnableTagOverride == false", True),
        ('"not" in Service.Tags and b not in Service.Tags', True),
        ("Service.Tags contains `a` and Service.Tags not contains b", True),
        ("we in Service.Service and env in Service.Meta", True),
        ('Service.Meta["a.b"] == 1.2', True),
        ('Service.TaggedAddresses["lan"].Port == 81', True),
        ('Service.Meta.missing == ""', False),
        ("Service.Meta.missing != a and a not in Service.Meta.missing", True),
        ("Node.Meta is empty and Service.Tags is not empty", True),
        ('Service.Kind == "" and Service.Connect.Native == false', True),
        ("Checks.Status == passing and Checks.Status != passing", True),
        ("not Checks.Status == critical", False),
        ("Node.Node == n1 or Node.Node == n2 and Service.Port == 1", True),
        ("(Node.Node == n1 or Node.Node == n2) and Service.Port == 1", False),
        (r'Service.Meta["a.b"] matches `^1\.\d+$`', True),
        ('Service.Meta["a.b"] matches "^[0-9]{1,2}[.]"', True),
        ('Service.Service not matches "(?i)^(WEB|db)"', False),
    ],
)
def test_a_filter_means_what_it_does_in_consul(text: str, holds: bool) -> None:
    assert parse_filter(text, SERVICE_HEALTH).matches(ENTRY) is holds


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("Service.Name == web", "the fields are Kind, ID, Service"),
        ("Service.Port.x == 1", "not valid"),
        ("Service.Port == x", "a whole number"),
        ("Service.Tags == a", "cannot be compared by =="),
        ("Service.Port > 1", "cannot read"),
        ("Service.ID == 'a'", "double quotes"),
        ("Service.ID == a AND Service.ID == b", 'found "AND"'),
        ("(Service.ID == a", "expected )"),
        ('Service.ID matches "a(?=b)"', 'invalid perl operator: "(?="'),
        ('Service.ID matches "a{1000}"', "300 characters"),
        (" or ".join(['Node.ID matches "a{200}"'] * 2), "300 characters"),
        (f'Service.ID matches "{"a" * 129}"', "more than 128"),
        ("(" * 1_000, "nested"),
        (" or ".join(["Node.ID == a"] * 65), "more than 64"),
        ("a" * 4_097, "more than 4096"),
    ],
    ids=lambda text: text[:30],
)
def test_a_wrong_filter_is_refused_with_its_cause(text: str, cause: str) -> None:
    with pytest.raises(InvalidField, match=re.escape(cause)):
        parse_filter(text, SERVICE_HEALTH)
