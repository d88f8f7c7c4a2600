"""How many instances a service should have, and who owns it (since schema 12).

The expected number (an *expectation*) comes from an operator or from the instances'
metadata. An operator's expectation overrides the metadata, and stays until it is
removed. The metadata is read from the service's newest instances on demand. Its value
is stored only when the last instance ends.
"""

import re
from collections.abc import Iterable, Iterator
from itertools import islice

import msgspec

from registry.model import Instance, MetadataValue, ServiceName
from registry.state.catalog.expiring import ExpiringMap, Retention
from registry.state.catalog.limits import MAX_EXPECTED, MAX_LABEL_LENGTH
from registry.state.catalog.records import StoredService
from registry.state.catalog.rules import SchemaOf
from registry.state.catalog.store import Section, Store, free, of_map

# The metadata keys for the expected number of instances, the owner and the runbook.
EXPECT, OWNER, RUNBOOK = "registry-expect", "owner", "runbook"
# How many of a service's newest instances are searched for a metadata key.
MAX_SEARCHED = 5

_WHOLE = re.compile(r" *([0-9]{1,7})(?:\.0)? *")


class Expectation(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """How many instances a service should list. 0 allows it to be empty."""

    instances: int
    is_by_operator: bool = False
    # The log position at which the expectation was stored. For an operator's
    # expectation, that is the operator's command. An expectation from metadata is
    # stored when the service's last instance ends. Until then it is read from the
    # current instances, and its position is 0.
    position: int = 0

    @property
    def term(self) -> Retention:
        """How long an expectation from metadata is kept after the last instance ends.

        An expectation of 0 ("may be empty") is kept for a week, to last over a long
        weekend. Any other is kept for an hour; after that, the service is assumed to
        have been retired.
        """
        return Retention.HOUR if self.instances else Retention.WEEK


class Contact(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    """The owner of a service, and its runbook. Both may be empty."""

    owner: str = ""
    runbook: str = ""


NO_CONTACT = Contact()


class Expectations(Store):
    """Stores how many instances services should have.

    It holds the numbers that operators have set. A number can also come from the
    metadata of a service's instances. Such a number is read from the instances while
    there are any, and is stored here when the last one ends.
    """

    def __init__(self, max_of_term: int) -> None:
        self.by_operator: dict[ServiceName, Expectation] = {}
        # The expectations from the metadata of services that have no instance any more.
        self.left = ExpiringMap[Expectation](max_of_term)

    def of(
        self, name: ServiceName, service: StoredService | None
    ) -> Expectation | None:
        """Return the expectation in force.

        Pass None as ``service`` if the service has no instance.
        """
        if (own := self.by_operator.get(name)) is not None:
            return own
        if service is None or not service.shown:
            return self.left.get(name)
        number = expected_in(_value(newest_of(service), EXPECT))
        return None if number is None else Expectation(number)

    def outlive(self, last: Instance, position: int) -> None:
        """Save a service's expected number of instances when its last instance ends.

        The number is taken from the metadata of ``last``, if that has a valid one.
        """
        number = expected_in(_value((last,), EXPECT))
        if number is not None:
            self.left.put(last.registration.name, Expectation(number, False, position))

    def sections(self) -> Iterator[Section]:
        item = tuple[ServiceName, Expectation]
        yield self.left.section("left_expectations", item)
        yield of_map("expectations", item, SchemaOf.service_states, self.by_operator)

    def discard(self, count: int) -> bool:
        return free(count, self.left, self.by_operator)


def newest_of(service: StoredService) -> Iterable[Instance]:
    """Return a service's newest instances, whose metadata applies to the service.

    The newest comes first.
    """
    return islice(reversed(service.shown.values()), MAX_SEARCHED)


def expected_in(value: MetadataValue | None) -> int | None:
    """Parse a value of ``EXPECT``; return None if it is not a valid number.

    Handlers depend on the result, so the set of accepted values must never change.
    Otherwise replicas of different versions would diverge (I1).
    """
    found = None if value is None else _WHOLE.fullmatch(str(value))
    return int(found[1]) if found and int(found[1]) <= MAX_EXPECTED else None


def wrong_expectation(service: StoredService) -> str | None:
    """Return the ``EXPECT`` metadata value if it is not a valid number, else None."""
    value = _value(newest_of(service), EXPECT)
    return None if value is None or expected_in(value) is not None else str(value)


def contact_in(instances: Iterable[Instance]) -> Contact:
    """Return the first owner and the first runbook that these instances name."""
    newest = list(instances)
    owner, runbook = (str(_value(newest, key) or "") for key in (OWNER, RUNBOOK))
    return Contact(owner[:MAX_LABEL_LENGTH], runbook)


def _value(instances: Iterable[Instance], key: str) -> MetadataValue | None:
    for instance in instances:
        if (value := instance.registration.metadata.get(key)) is not None:
            return value
    return None
