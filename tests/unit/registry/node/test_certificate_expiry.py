"""Warnings before a certificate expires."""

from functools import partial

import pytest
from structlog.testing import capture_logs

from cluster.transport.lifetimes import Lifetime
from registry.node.certificate_expiry import (
    HTTP,
    RAFT,
    CertificateExpiry,
    ends_soon,
)

HOUR_S = 3_600
DAY_S = 24 * HOUR_S


@pytest.mark.parametrize(
    ("life_s", "left_s", "expected"),
    [
        (365 * DAY_S, 15 * DAY_S, False),
        (365 * DAY_S, 13 * DAY_S, True),
        (365 * DAY_S, -1, True),
        (90 * DAY_S, 90 * DAY_S / 3, False),  # cert-manager and certbot renew it now,
        (90 * DAY_S, 5 * DAY_S, True),
        (DAY_S, DAY_S / 3, False),  # step,
        (DAY_S, 2 * HOUR_S, False),  # and Vault's agent.
        (DAY_S, HOUR_S, True),
    ],
)
def test_the_usual_renewal_times_cause_no_warning(
    life_s: float, left_s: float, expected: bool
) -> None:
    assert ends_soon(Lifetime(0, life_s), life_s - left_s) is expected


def test_a_certificate_is_reported_until_it_is_renewed() -> None:
    in_force: dict[str, Lifetime] = {HTTP: Lifetime(0, 100 * DAY_S)}
    ends = CertificateExpiry()
    for purpose in (HTTP, RAFT):
        ends.follow(purpose, partial(in_force.get, purpose))

    with capture_logs() as lines:
        ends.look(0)
        assert ends.problems() == {}
        ends.look(99 * DAY_S)
        ends.look(101 * DAY_S)
        assert ends.problems() == {
            "http_certificate_ends": "it expires on 1970-04-11T00:00:00+00:00"
        }
        assert list(ends.families().values()) == [{HTTP: 100 * DAY_S}, {HTTP: True}]
        in_force[HTTP] = Lifetime(99 * DAY_S, 199 * DAY_S)
        ends.look(101 * DAY_S)

    assert ends.problems() == {}
    assert [(one["purpose"], one["ends"]) for one in lines] == [
        (HTTP, "1970-04-11T00:00:00+00:00")
    ]
