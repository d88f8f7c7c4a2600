"""Reads a person's name and groups from the claims of a token. No I/O."""

from collections.abc import Iterable, Mapping
from typing import Any
from urllib.parse import quote

from registry.errors import UnknownToken
from registry.http.access.accounts import Issuer
from registry.support.wording.enumerations import listed
from registry.support.wording.redaction import redact
from registry.support.wording.visible import visible

MAX_NAME_CHARS = 200
FEWER_GROUPS = "let the issuer send only the groups that the registry needs"
# If a claim is too large for the token, the issuer leaves it out and names it in one of
# these claims. Entra ID uses the first, and SAP's Identity Authentication the other two
# (the misspelling is from SAP's manual).
_LEFT_OUT = ("_claim_names", "sap_introspect", "sap_intospect")
_SHOWN_GROUPS, _SHOWN_CHARS = 10, 100

Claims = Mapping[str, Any]


def groups_in(claims: Claims, issuers: Iterable[Issuer]) -> tuple[tuple[str, str], ...]:
    """Return the groups in a token's claims, as (issuer name, group) pairs.

    ``issuers`` are the issuers that accept the token. Each says which claim holds the
    groups.
    """
    return tuple(
        (issuer.name, group)
        for issuer in issuers
        for group in _texts(claims.get(issuer.groups_claim))
    )


def name_in(claims: Claims, issuer: Issuer) -> str:
    """Return the name of a token's holder. Raises UnknownToken."""
    claim = issuer.naming_claim
    name = claims.get(claim)
    if not isinstance(name, str) or not 0 < len(name) <= MAX_NAME_CHARS:
        raise UnknownToken(
            f"the token has no claim {claim!r} with a name of 1 to {MAX_NAME_CHARS}"
            f" characters: let the issuer {issuer.name} send it, or change name_claim"
        )
    # Some issuers let a person enter someone else's email address, so refuse an
    # unverified address.
    if claim == "email" and claims.get("email_verified") in (False, "false"):
        raise UnknownToken(
            f"the issuer has not verified the address {name!a} (claim email_verified):"
            " verify it there, or change name_claim"
        )
    name = visible(name)
    # The audit log would redact a name that looks like a secret, such as
    # `urn:ann@example`. So percent-encode such a name.
    return name if redact(name) == name else quote(name, safe="")


def why_no_entry(claims: Claims, issuer: Issuer, listed_in: str) -> str:
    """Say why the groups in a valid token give no permissions."""
    claim = issuer.groups_claim
    if any(claim in _texts(claims.get(one)) for one in _LEFT_OUT):
        return (
            f"there are too many groups for the token, so it has none: {FEWER_GROUPS}"
        )
    if not (groups := _texts(claims.get(claim))):
        return (
            f"the token has no claim {claim!r} with groups: either its holder is in no"
            f" group, or the issuer {issuer.name} does not send this groups_claim"
        )
    shown = [repr(visible(group[:_SHOWN_CHARS])) for group in groups]
    return (
        f"{listed_in} has no entry for the issuer {issuer.name} that matches a group in"
        f" the token: {listed(shown, _SHOWN_GROUPS)}"
    )


def _texts(claim: object) -> list[str]:
    """Return a claim's strings. Some issuers write a single value without a list."""
    values = claim if isinstance(claim, list | dict) else [claim]
    return [value for value in values if value and isinstance(value, str)]
