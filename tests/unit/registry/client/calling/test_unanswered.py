"""A report tells 5xx answers from other errors, as only those blame the service."""

from contextlib import suppress
from unittest.mock import AsyncMock, Mock

from registry.client.calling.calls import Calls
from registry.client.calling.reporter import Reporter
from tests.unit.registry.client.instances import instances, view_of


class HTTPError(Exception):
    def __init__(self, status=None):
        self.status = status


async def test_errors_without_a_5xx_answer_are_reported_as_unanswered():
    asker, view = AsyncMock(), view_of(instances(1))
    reporter = Reporter(asker)
    calls = Calls(Mock(), reporter, Mock())
    reporter.start()
    for error in (HTTPError(500), HTTPError(), ConnectionResetError(), KeyError()):
        with suppress(type(error)), calls.made(view):
            raise error
    for status in (503, 200):
        with calls.made(view) as call:
            call.answered(status)
    await reporter.close()

    (counts,) = asker.report.call_args.args[1]["reports"]
    assert (counts.ok, counts.error, counts.unanswered) == (1, 4, 2)
