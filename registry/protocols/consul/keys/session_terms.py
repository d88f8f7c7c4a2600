"""Reads the body of ``session/create``."""

from typing import cast

from registry.errors import SessionRefused
from registry.protocols.consul.writing.document import Document, go_seconds
from registry.protocols.consul.writing.spelling import judge_session
from registry.protocols.plain_errors import shown
from registry.state.keys.records import Terms

# As in Consul, a session lives for twice its TTL. Patroni relies on that: if the
# session ended sooner, the old primary would still accept writes when a new primary is
# promoted.
TTL_FACTOR = 2
MIN_TTL_S, MAX_TTL_S = 1.0, 86_400.0
DEFAULT_LOCK_DELAY_S, MAX_LOCK_DELAY_S = 15.0, 60.0
MAX_TEXT_CHARS = 512
# The most entries that each of Checks, NodeChecks and ServiceChecks may have.
MAX_CHECKS = 16
# Consul's check of a node's agent. There are no agents here, so it always passes.
AGENT_CHECK = "serfHealth"


def terms_of(document: Document, owner: str) -> Terms:
    """Parse the settings of a new session. Raises subclasses of BadRequest.

    The result has the ids of the checks that the session depends on, but this function
    does not look those checks up in the catalog. The calling code does that, and puts
    them into the result's field ``ties``.
    """
    judge_session(document)
    behavior, ttl_text = _text(document, "Behavior"), _text(document, "TTL")
    if behavior not in ("", "release", "delete"):
        raise SessionRefused(
            f"Invalid Behavior setting {shown(behavior)}: use release or delete"
        )
    checks, node_checks = _ids(document, "Checks"), _ids(document, "NodeChecks")
    if not document.has("NodeChecks") and (checks or not document.has("Checks")):
        node_checks = (AGENT_CHECK,)
    of_services = document.children("ServiceChecks", MAX_CHECKS)
    terms = Terms(
        lasts_s=TTL_FACTOR * _ttl_s(ttl_text),
        lock_delay_s=_lock_delay_s(document),
        deletes_keys=behavior == "delete",
        owner=owner,
        name=_text(document, "Name"),
        node=_text(document, "Node"),
        ttl_text=ttl_text,
        node_checks=node_checks,
        service_checks=tuple([_text(each, "ID") for each in of_services]),
        checks=() if checks == (AGENT_CHECK,) else checks,
    )
    document.warn_of_unread()
    return terms


def check_ids(terms: Terms) -> list[str]:
    """Return the checks that can end a session."""
    named = dict.fromkeys((*terms.checks, *terms.node_checks, *terms.service_checks))
    return [check_id for check_id in named if check_id != AGENT_CHECK]


def _text(document: Document, key: str) -> str:
    if len(text := document.free_text(key)) > MAX_TEXT_CHARS:
        raise document.invalid(key, f"may have at most {MAX_TEXT_CHARS} characters")
    return text


def _ids(document: Document, key: str) -> tuple[str, ...]:
    sent = document.get(key) or []
    if not isinstance(sent, list) or not all(isinstance(each, str) for each in sent):
        raise document.invalid(key, "must be a list of the ids of checks")
    ids = cast(list[str], sent)
    if len(ids) > MAX_CHECKS or any(len(each) > MAX_TEXT_CHARS for each in ids):
        rule = f"may hold {MAX_CHECKS} ids of up to {MAX_TEXT_CHARS} characters"
        raise document.invalid(key, rule)
    return tuple(ids)


def _ttl_s(text: str) -> float:
    """Parse a TTL, or return 0 if there is none.

    Patroni looks for the first words of these error messages, so keep them.
    """
    if (ttl_s := go_seconds(text or "0")) is None:
        raise SessionRefused(f"Session TTL {shown(text)} invalid: write it as 30s")
    if ttl_s and not MIN_TTL_S <= ttl_s <= MAX_TTL_S:
        raise SessionRefused(
            f"Invalid Session TTL '{round(ttl_s * 1e9)}', must be between [1s=24h0m0s]"
        )
    return ttl_s


def _lock_delay_s(document: Document) -> float:
    if not document.has("LockDelay"):
        return DEFAULT_LOCK_DELAY_S
    if (delay_s := go_seconds(document.get("LockDelay") or 0)) is None:
        raise document.invalid("LockDelay", 'must be a duration, such as "15s"')
    if 0 < delay_s < 1e-6:  # Consul interprets a number below 1,000 as seconds.
        delay_s = float(round(delay_s * 1e9))
    if delay_s > MAX_LOCK_DELAY_S:
        document.changed("LockDelay", f"was cut to {MAX_LOCK_DELAY_S:g}s")
    return min(max(0.0, delay_s), MAX_LOCK_DELAY_S)
