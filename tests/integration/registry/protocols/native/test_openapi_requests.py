"""Answers match `GET /openapi.json`: schemathesis sends valid and invalid requests.

Half of the requests keep to the document and half break it somewhere. Whatever comes
back must be described: the status, the kind of content, each field, each code. `GET
/events` is left out, as it has no end; `test_events.py` reads it.
"""

import asyncio
from typing import Any

import orjson
import pytest
import requests
import schemathesis
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st
from schemathesis.core.result import Ok
from schemathesis.generation import GenerationMode
from schemathesis.specs.openapi import checks

from registry.protocols.native.api import document_text, subjects
from tests.support.api.harness import running
from tests.support.examples import examples

pytestmark = pytest.mark.slow

# Of each kind, for each operation.
EXAMPLES = examples(12)
ENDLESS = "/events"
Case = schemathesis.Case[Any]
CHECKS = [
    checks.status_code_conformance,
    checks.content_type_conformance,
    checks.response_schema_conformance,
    checks.response_headers_conformance,
]
WEB = {
    "name": "web",
    "host": "10.0.0.1",
    "port": 80,
    "service_id": "web-1",
    "tags": ["a"],
    "zone": "z",
    "version": "1",
    "metadata": {"k": 1},
    "check": {"kind": "tcp"},
}
# Existing values for parameters in paths.
KNOWN = {
    "service_name": "web",
    "service_id": "web-1",
    "host": "10.0.0.1",
    "instance": "10.0.0.1:80",
    "lock": "nightly",
    "id": "mine",
}


@pytest.mark.parametrize("tag", subjects())
async def test_every_answer_matches_its_description(tag: str) -> None:
    async with running(request_deadline_s=0.05) as harness:
        await asyncio.to_thread(_ask, harness.url, tag)


async def test_the_answer_to_a_blank_name_is_described() -> None:
    schema = schemathesis.openapi.from_dict(_closed())
    operation = schema["/tokens/{token_name}"]["DELETE"]
    case = operation.Case(path_parameters={"token_name": "%20"})
    async with running() as harness:
        with requests.Session() as session:
            session.trust_env = False
            answer = await asyncio.to_thread(case.call, harness.url, session)

    assert answer.json()["code"] == "not_found"
    case.validate_response(answer, checks=CHECKS)


def _ask(url: str, tag: str) -> None:
    schema = schemathesis.openapi.from_dict(_closed()).include(tag=tag)
    with requests.Session() as session:
        session.trust_env = False
        for found in schema.exclude(path=ENDLESS).get_all_operations():
            assert isinstance(found, Ok), found.err()
            operation = found.ok()
            takes_any = bool(operation.definition.raw["parameters"]) or operation.body
            # What takes nothing can be asked in one way only.
            modes = GenerationMode if takes_any else (GenerationMode.POSITIVE,)
            for mode in modes:
                session.post(f"{url}/register", json=WEB).raise_for_status()
                _ask_one(url, session, operation.as_strategy(generation_mode=mode))


def _ask_one(
    url: str, session: requests.Session, cases: st.SearchStrategy[Case]
) -> None:
    @settings(
        max_examples=EXAMPLES,
        derandomize=True,
        database=None,
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )
    @given(case=cases, is_known=st.booleans())
    def ask(case: Case, is_known: bool) -> None:
        if is_known:
            case.path_parameters |= {
                name: KNOWN.get(name, part)
                for name, part in case.path_parameters.items()
            }
        if "index" in case.query:
            case.query["wait"] = "1ms"
        answer = case.call(base_url=url, session=session)
        assert answer.status_code != 500, case.as_curl_command()
        case.validate_response(answer, checks=CHECKS)

    ask()


def _closed() -> dict[str, Any]:
    """Return the document, with no room for fields that it does not name."""
    document: dict[str, Any] = orjson.loads(document_text())
    for schema in document["components"]["schemas"].values():
        if "properties" in schema:
            schema["additionalProperties"] = False
    return document
