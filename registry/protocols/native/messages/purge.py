"""The options of a purge and of its preview."""

from dataclasses import dataclass

from registry.http.request import Request
from registry.protocols.native.messages import parameters
from registry.protocols.native.messages.parameters import Option
from registry.state.keys.limits import MAX_KEY_BYTES
from registry.wire.fields import FLAG, any_text, invalid, whole

MATCH = Option(
    "match",
    any_text(MAX_KEY_BYTES + 1),
    "A name, or a prefix and `*`",
    is_required=True,
)
FORCE = Option("force", FLAG, "Also remove what is in use")
NUMBERED = Option("numbered", FLAG, "Only names with a number after the prefix")
INDEX = Option(
    "index",
    whole(0, 2**63 - 1),
    "That of the preview. Newer things stay",
    is_required=True,
)
SELECTION = (MATCH, FORCE, NUMBERED)


@dataclass(frozen=True, slots=True)
class PurgeRequest:
    """What a client wants to remove."""

    kind: str
    match: str
    force: bool
    numbered: bool


def wanted(request: Request) -> PurgeRequest:
    """Parse the options of a purge. Raises InvalidField.

    A pattern that matches everything is refused.
    """
    kind, query = parameters.PURGE_KIND.read(request), request.query
    if (match := MATCH.read(query) or "") in ("", "*"):
        raise invalid(MATCH.name, "must be a name, or a prefix that is not empty and *")
    force, numbered = bool(FORCE.read(query)), bool(NUMBERED.read(query))
    return PurgeRequest(kind, match, force, numbered)


def index(request: Request) -> int:
    """Return the option ``index``, taken from the preview. Raises InvalidField."""
    if (found := INDEX.read(request.query)) is None:
        raise invalid(INDEX.name, "is missing: take it from the preview, by GET")
    return found
