"""Errors, as problem documents."""

from msgspec import UNSET, Struct, UnsetType


class Problem(Struct, kw_only=True):
    """An error, as a problem document (RFC 9457)."""

    type: str
    title: str
    status: int
    detail: str
    code: str
    retry_safe: bool
    field: str | UnsetType = UNSET
    error_id: str | UnsetType = UNSET
    reasons: dict[str, int] | UnsetType = UNSET
    mistakes: list[str] | UnsetType = UNSET
    holder: str | UnsetType = UNSET
    fence: int | UnsetType = UNSET
