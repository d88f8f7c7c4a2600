"""A replica's HTTP response, parsed for the command line."""

import json
from dataclasses import dataclass

import msgspec

from registry.client.asking.reasons import NOT_A_REGISTRY
from registry.client.credentials import FILE_SETTING
from registry.commands.failures import Unavailable
from registry.commands.printing.output import plain
from registry.errors import TokenRequired, UnknownToken
from registry.wire.problems import Problem
from registry.wire.reading import read

# The error codes for a missing or unknown token.
TOKEN_CODES = (TokenRequired.code, UnknownToken.code)
GIVE_A_TOKEN = f"set {FILE_SETTING} to a token file, or use --token-file"


@dataclass(frozen=True, slots=True)
class JsonAnswer:
    """An HTTP status and parsed body. The server may not be a registry at all."""

    status: int
    # The JSON value, or the beginning of a text that is not JSON.
    body: object
    # True if the request was retried, and an earlier try may have taken effect already.
    repeated: bool = False
    # How long the replica has had no contact with a leader; the data may be that stale.
    age_ms: int = 0
    # The URL of the replica that responded. Only ``ask`` sets it.
    url: str = ""

    @classmethod
    def of(
        cls, status: int, content: bytes, *, repeated: bool = False, age_ms: int = 0
    ) -> JsonAnswer:
        """Parse the body of a response."""
        try:
            body: object = json.loads(content)
        except ValueError:
            body = content[:200].decode("utf-8", "replace")
        return cls(status, body, repeated, age_ms)

    def read[T](self, kind: type[T]) -> T:
        """Convert the body to a wire type. Raises Unavailable if it does not fit."""
        return read_as(self.body, kind)

    @property
    def refusal(self) -> Problem:
        """The body, parsed as the registry's JSON error (a problem document).

        If the body is not such an error, the result has an empty ``code``.
        """
        try:
            return self.read(Problem)
        except Unavailable:
            return read_as({}, Problem)

    def field(self, name: str) -> object:
        """Look up a field; None if it is missing, or the body is not an object."""
        return self.body.get(name) if isinstance(self.body, dict) else None

    def fields(self) -> dict[str, object]:
        """Return the body as a dict. Raises Unavailable if it is not a JSON object."""
        if not isinstance(self.body, dict):
            raise Unavailable(NOT_A_REGISTRY)
        return self.body

    def items(self, name: str) -> list[dict[str, object]]:
        """Return a field's list of objects. Raises Unavailable if it is not a list."""
        if not isinstance(self.field(name), list):
            raise Unavailable(NOT_A_REGISTRY)
        return objects_in(self.field(name))

    def texts(self, name: str) -> list[str]:
        """Return an optional field's list of strings; empty if the field is missing."""
        found = self.field(name)
        return [str(text) for text in found] if isinstance(found, list) else []

    def document(self) -> dict[str, object]:
        """Return an error response's problem document, or make one if there is none."""
        if isinstance(self.body, dict):
            return self.body
        return {"status": self.status, "detail": self.problem()}

    def problem(self) -> str:
        """Describe an error response in one line."""
        refusal = self.refusal
        code, detail = refusal.code, refusal.detail or refusal.title
        if code == TokenRequired.code:
            return f"it needs a token; {GIVE_A_TOKEN} ({code})"
        if not code:
            return f"answered {self.status}; is a service registry there?"
        return plain(f"{detail or 'refused'} ({code})")


def read_as[T](document: object, kind: type[T]) -> T:
    """Convert parsed JSON to a wire type. Raises Unavailable if it does not fit."""
    try:
        return read(document, kind)
    except msgspec.ValidationError:
        raise Unavailable(NOT_A_REGISTRY) from None


def as_sent(value: object, sent: object) -> object:
    """Convert a parsed response back to JSON, without losing unknown fields.

    ``value`` was parsed from the JSON ``sent``. Parsing drops the fields that our types
    do not have, so this function copies them back from ``sent``. That also works if
    services have been filtered out of the lists in ``value`` since the parsing.
    """
    return _merged(msgspec.to_builtins(value), sent)


def _merged(known: object, sent: object) -> object:
    if isinstance(known, dict) and isinstance(sent, dict):
        merged = {key: _merged(one, sent.get(key)) for key, one in known.items()}
        return merged | {key: one for key, one in sent.items() if key not in known}
    if isinstance(known, list) and isinstance(sent, list):
        if len(known) < len(sent):
            by_name = {one["service_name"]: one for one in sent}
            sent = [by_name[one["service_name"]] for one in known]
        return list(map(_merged, known, sent, strict=False))
    return known


def objects_in(value: object) -> list[dict[str, object]]:
    """Return the objects in a JSON list, or an empty list for any other value."""
    return [v for v in value if isinstance(v, dict)] if isinstance(value, list) else []
