"""Reads over HTTP, in both formats."""

from typing import Any
from xml.etree import ElementTree

import orjson

from tests.support.api.harness import Harness

AS_JSON = {"Accept": "application/json"}


async def read(api: Harness, path: str, headers: dict[str, str] | None = None) -> Any:
    answer = await api.get(f"/eureka/{path}", AS_JSON | (headers or {}))
    assert answer.status == 200, answer.body
    assert answer.headers["Content-Type"] == "application/json"
    (content,) = orjson.loads(answer.body).values()
    return content


async def read_xml(api: Harness, path: str) -> ElementTree.Element:
    answer = await api.get(f"/eureka/{path}")
    assert answer.headers["Content-Type"] == "application/xml"
    return ElementTree.fromstring(answer.body)
