"""The JSON of picks and of their errors."""

from unittest.mock import Mock

import orjson
from aiohttp.test_utils import make_mocked_request

from registry.errors import InvalidPolicy, NoAvailableInstance
from registry.http.problems import problem_document
from registry.protocols.native.endpoints.route import RouteApi
from tests.support.api.surface import context_of
from tests.support.api.use_cases import UseCases
from tests.unit.registry.routing.picks.pick_world import picker_over


async def test_the_fast_path_renders_the_same_pick() -> None:
    cases = UseCases()
    for port in (1, 2):
        await cases.register(port=port, tags=("a",), zone="z")
    routing = picker_over(cases.machine, cases.clock)
    api = RouteApi(context_of(cases, picker=routing))
    plain = routing.plain("web")
    assert plain is not None
    bodies = [api.plain_body("web", plain.index, i) for i in plain.instances]
    match_info = {"service_name": "web"}
    answers = [
        await api.route(
            make_mocked_request(
                "GET", "/route/web", match_info=match_info, payload=Mock()
            )
        )
        for _ in range(2)
    ]

    assert {a.body for a in answers} == set(bodies)
    for answer in answers:
        headers = dict(answer.headers)
        assert headers.pop("Content-Type") == "application/json"
        headers.pop("Content-Length", None)
        assert headers == api.headers(plain.index)


def test_problem_documents_have_reasons_and_mistakes() -> None:
    unavailable = NoAvailableInstance("unknown", reasons={"open": 2})
    invalid = InvalidPolicy(["a is missing", "b is no number"])

    assert orjson.loads(orjson.dumps(problem_document(unavailable)))["reasons"] == {
        "open": 2
    }
    assert problem_document(invalid)["mistakes"] == ["a is missing", "b is no number"]
    assert "reasons" not in problem_document(invalid)
