"""The JSON of the errors of picks."""

import orjson

from registry.errors import InvalidPolicy, NoAvailableInstance
from registry.http.problems import problem_document


def test_problem_documents_have_reasons_and_mistakes() -> None:
    unavailable = NoAvailableInstance("unknown", reasons={"open": 2})
    invalid = InvalidPolicy(["a is missing", "b is no number"])

    assert orjson.loads(orjson.dumps(problem_document(unavailable)))["reasons"] == {
        "open": 2
    }
    assert problem_document(invalid)["mistakes"] == ["a is missing", "b is no number"]
    assert "reasons" not in problem_document(invalid)
