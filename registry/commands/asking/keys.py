"""Reads and writes keys for the command line, through Consul's routes.

Every function raises CommandFailed if the token lacks the permission, and Unavailable
if no replica can answer. So neither failure can be mistaken for a key that does not
exist. Every write is a compare-and-set on the key's index, so a repeated or late
request cannot overwrite a newer value.
"""

import json
from base64 import b64decode, b64encode
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from http.client import HTTPResponse, IncompleteRead
from typing import Any, cast

from registry.client.asking.addresses import path_of
from registry.client.asking.plain_http import read_answer
from registry.commands.asking.answer import GIVE_A_TOKEN, JsonAnswer, objects_in
from registry.commands.asking.replicas import ask
from registry.commands.failures import CommandFailed, Unavailable, WrongSetting
from registry.coordination.keys.names import key_mistake
from registry.errors import NoLeader, NotPermitted, TooManyRequests
from registry.state.keys.limits import KEY_LIMITS, MAX_OPERATIONS, MAX_TRANSACTION_BYTES
from registry.wire.keys import Keys

# The size limit of a response. It allows for the whole key-value store, as base64 in
# JSON.
MAX_JSON_BYTES = 2 * KEY_LIMITS.size_bytes
# The maximum number of tries for a write whose calling code gives no index. We repeat
# such a write if another client changes the key between our read and our write.
MAX_TRIES = 20
_STATUSES = {one.code: one.status for one in (NoLeader, TooManyRequests)}


@dataclass(frozen=True, slots=True)
class StoredKey:
    """A key with its value.

    ``index`` is Consul's ModifyIndex, or 0 if the key does not exist. ``session`` is
    the id of the session that has locked the key, if any.
    """

    key: str
    value: bytes = b""
    flags: int = 0
    index: int = 0
    session: str = ""

    def has_content_of(self, other: StoredKey | None) -> bool:
        """True if the other key exists, with the same value and flags."""
        return (other and (other.value, other.flags)) == (self.value, self.flags)

    def refuse_if_locked(self, *, force: bool) -> None:
        """Raise CommandFailed for a locked key: writing could mislead its holder."""
        if self.session and not force:
            text = f"{self.key} is locked by the session {self.session}"
            raise CommandFailed(text).with_hint("to change it anyway, add --force")


def read_key(urls: list[str], key: str) -> StoredKey | None:
    """Read one key. Return None if the key does not exist."""
    return next(keys_in(ask_key(urls, "GET", key)), None)


def read_keys(urls: list[str], keys: Iterable[str]) -> dict[str, StoredKey]:
    """Read several keys. Keys that do not exist are left out."""
    found = (
        _stored(result["KV"])
        for batch in batches(map(StoredKey, keys))
        for result in _transact(urls, "get-or-empty", batch) or ()
    )
    return {one.key: one for one in found if one.index}


def read_tree(urls: list[str], prefix: str) -> list[StoredKey]:
    """Return the readable keys under a prefix, sorted, from a single read."""
    return list(keys_in(ask_key(urls, "GET", prefix, recurse="")))


def sees_whole_tree(urls: list[str], prefix: str) -> bool:
    """True if the token may read every possible key under this prefix."""
    path = path_of("keys", prefix=prefix or None, limit=1)
    return ask(urls, "GET", path, has="whole").read(Keys).whole


def write_key(
    urls: list[str], key: str, value: bytes | None,
    *, flags: int | None = 0, index: int | None = None, force: bool = False,
) -> bool:  # fmt: skip
    """Set a key, or delete it if ``value`` is None.

    With ``index``, the write happens only if the key still has that index, which means
    that it has not changed. Otherwise the result is False.

    Without ``index``, this function reads the key first. Then ``flags=None`` keeps the
    key's current flags, and a locked key is changed only with ``force``.
    """
    method = "DELETE" if value is None else "PUT"
    for _ in range(MAX_TRIES):
        found = read_key(urls, key) if index is None else None
        old = found or StoredKey(key, index=index or 0)
        old.refuse_if_locked(force=force)
        new = StoredKey(key, value or b"", old.flags if flags is None else flags)
        answer = ask_key(urls, method, key, value, cas=old.index, flags=new.flags)
        if answer.field("result") is True:
            return True
        # If the first try of a write worked, the retry fails because the index has
        # changed. So check whether the stored value is ours. A retried deletion needs
        # no such check, because the registry reports success even if the key is already
        # gone.
        may_have_worked = answer.repeated and value is not None
        if may_have_worked and new.has_content_of(read_key(urls, key)):
            return True
        if index is not None:
            return False
        if answer.repeated:
            break
    raise Unavailable(f"another client has written {key} meanwhile; its value stays")


def write_batch(urls: list[str], batch: list[StoredKey]) -> bool:
    """Write a batch atomically. Return False if a key was changed meanwhile."""
    # Write a single key directly, as the largest values do not fit into a transaction.
    if len(batch) == 1:
        one = batch[0]
        return write_key(urls, one.key, one.value, flags=one.flags, index=one.index)
    if _transact(urls, "cas", batch) is not None:
        return True
    # The transaction failed because a key has changed. But we may have changed it
    # ourselves, in an earlier try whose response was lost. So check whether the stored
    # values are ours.
    now = read_keys(urls, (one.key for one in batch))
    return all(one.has_content_of(now.get(one.key)) for one in batch)


def delete_batch(urls: list[str], batch: list[StoredKey]) -> bool:
    """Delete a batch of keys atomically.

    Return False if one of the keys still exists, but has changed since it was read (its
    index differs).
    """
    return _transact(urls, "delete-cas", batch) is not None


def batches(keys: Iterable[StoredKey]) -> Iterator[list[StoredKey]]:
    """Group keys so that each group fits into one request."""
    batch: list[StoredKey] = []
    total_bytes = 0
    for one in keys:
        size_bytes = len(json.dumps([_operation("get-or-empty", one)]))
        total_bytes += size_bytes
        is_full = len(batch) == MAX_OPERATIONS or total_bytes > MAX_TRANSACTION_BYTES
        if batch and is_full:
            yield batch
            batch, total_bytes = [], size_bytes
        batch.append(one)
    if batch:
        yield batch


def _operation(verb: str, one: StoredKey) -> object:
    fields = {"Verb": verb, "Key": one.key, "Flags": one.flags, "Index": one.index}
    return {"KV": fields | {"Value": b64encode(one.value).decode()}}


def _transact(urls: list[str], verb: str, batch: list[StoredKey]) -> list[Any] | None:
    """Apply the operation ``verb`` to all keys of a batch, in one transaction.

    Return the results of the operations. Return None if the transaction failed because
    a key no longer had the index that we sent.
    """
    answer = _ask(urls, "PUT", "/v1/txn", [_operation(verb, one) for one in batch])
    result = cast("dict[str, Any]", answer.field("result"))
    for error in result["Errors"] or ():
        if not error["What"].endswith("index is stale"):
            raise CommandFailed(error["What"], code=NotPermitted.code)
    return None if result["Errors"] else result["Results"]


def keys_in(answer: JsonAnswer) -> Iterator[StoredKey]:
    """Return the keys that ``ask_key`` has read."""
    return map(_stored, objects_in(answer.field("result")))


def _stored(sent: dict[str, Any]) -> StoredKey:
    value, session = b64decode(sent["Value"] or ""), sent.get("Session", "")
    return StoredKey(sent["Key"], value, sent["Flags"], sent["ModifyIndex"], session)


def ask_key(
    urls: list[str], method: str, key: str, value: bytes | None = None, **query: object
) -> JsonAnswer:
    """Request ``/v1/kv/KEY``. The response has Consul's ``result`` and ``index``."""
    if mistake := key_mistake(key):
        raise WrongSetting(f"the key {key!r} is not valid: {mistake}")
    return _ask(urls, method, path_of("v1", "kv", *key.split("/"), **query), value)


def _ask(urls: list[str], method: str, path: str, body: object) -> JsonAnswer:
    try:
        return ask(urls, method, path, body, has="result", translate=_as_native)
    except CommandFailed as error:
        if error.message.startswith("No token"):
            raise error.with_hint(GIVE_A_TOKEN) from None
        raise


def _as_native(response: HTTPResponse) -> tuple[int, bytes]:
    """Translate a response of Consul's API into the form that ``ask`` expects.

    Returns an HTTP status and a body. A success becomes a JSON object with the fields
    ``index`` and ``result``. An error becomes the registry's usual JSON error.
    """
    status, headers = response.status, response.headers
    content = read_answer(response, MAX_JSON_BYTES)
    if response.length:
        raise IncompleteRead(b"")
    code, index = headers["X-Registry-Code"], headers["X-Consul-Index"]
    warning = headers["X-Registry-Warning"]
    # A plain 404 means "no such key". But if the 404 has one of the two headers above
    # (the registry's error code or a warning), treat it as "not permitted".
    if status == 404 and (code or warning):
        status, code, content = 403, NotPermitted.code, content or warning.encode()
    if code:
        # Consul's API uses the status 500 for every temporary failure. If the
        # registry's error code is in _STATUSES, use the status from there. Otherwise
        # use 504, which tells ``ask`` that a write may have taken effect.
        status = _STATUSES.get(code, 504) if status == 500 else status
        detail = content.decode(errors="replace")
        problem = {"status": status, "code": code, "detail": detail}
        return status, json.dumps(problem).encode()
    is_consul = index or content.startswith((b"true", b"false", b'{"Results":'))
    if status not in (200, 404, 409) or not is_consul:
        return status, content
    fields = (json.dumps(index).encode(), content or b"[]")
    return 200, b'{"index": %b, "result": %b}' % fields
