"""Finds keys that any client may change, and sessions that never expire."""

import os
import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress

from registry.client import file_options
from registry.client.asking.addresses import path_of
from registry.client.authorities import CA_SETTING
from registry.client.credentials import FILE_SETTING, TOKEN_SETTING, file_name
from registry.commands.asking.all_replicas import ClusterState
from registry.commands.asking.replicas import ask
from registry.commands.diagnose.doctor.services import current_urls
from registry.commands.failures import CommandFailed
from registry.support.wording.enumerations import listed
from registry.support.wording.phrases import ago
from registry.wire.advice import ADVICE, finding
from registry.wire.cluster import KeyUsage
from registry.wire.findings import Finding
from registry.wire.keys import KeySession, Sessions

ENDLESS = "endless_session"
# These findings are only notes: they do not make the doctor fail.
CODES = (ENDLESS, "keys_without_tokens")
MAX_SHOWN = 5


def open_keys(state: ClusterState) -> Iterator[Finding]:
    """If the key-value store has keys, report the replicas that require no token."""
    usage = _usage(state)
    without = [status.node_id for status in state.statuses if status.tokens is False]
    if without and usage is not None and usage.keys:
        yield finding(
            "keys_without_tokens",
            f"{listed(without)}: without tokens, every client that reaches the HTTP"
            " port may read and change all keys, and take their locks away",
        )


def endless_sessions(state: ClusterState, named: Sequence[str]) -> Iterator[Finding]:
    """Report the oldest sessions that cannot expire.

    ``named`` holds the addresses in --url.
    """
    usage, urls = _usage(state), current_urls(state, named)
    if usage is None or not usage.endless_sessions:
        return
    sessions: list[KeySession] = []
    # Ignore errors: other findings report replicas that fail, and we can still report
    # the number of sessions.
    with suppress(CommandFailed):
        if urls:
            path = path_of("sessions", endless="true", limit=MAX_SHOWN)
            sessions = ask(urls, "GET", path, has="sessions").read(Sessions).sessions
    has_tokens = any(status.tokens is True for status in state.statuses)
    for session in sessions:
        yield _of_session(session, urls[0], has_tokens=has_tokens)
    if (count := usage.endless_sessions - len(sessions)) > 0:
        more = "more " if sessions else ""
        text = f"{count:,} {more}session{'s' if count > 1 else ''} can never expire"
        advice = ADVICE["endless_sessions" if sessions else "endless_sessions_hidden"]
        yield Finding(ENDLESS, f"{text}, for lack of a TTL or a check", advice)


def _of_session(session: KeySession, url: str, *, has_tokens: bool) -> Finding:
    held = [repr(key) for key in session.keys]
    if more := session.key_count - len(held):
        held.append(f"and {more:,} more" if held else "only keys that you may not read")
    effect = "deletes" if session.deletes_keys else "releases"
    name = repr(session.name) if session.name else session.id
    owner = f" by the token {session.owner!r}" if session.owner else ""
    options = _curl_options(url, has_tokens=has_tokens)
    return finding(
        ENDLESS,
        f"the session {name} of the node {session.node!r} can never expire, for lack of"
        f" a TTL or a check. It was created {ago(session.created)}{owner}, and holds"
        f" {', '.join(held) or 'no key'}",
        effect=f", which {effect} its keys" if held else "",
        command=f"curl -X PUT{options} {url}/v1/session/destroy/{session.id}",
    )


def _curl_options(url: str, *, has_tokens: bool) -> str:
    """Return curl options that use the same token and CA file as this command."""
    options = ""
    ca_file, token_file = (
        file_name(file_options.given(one)) for one in (CA_SETTING, FILE_SETTING)
    )
    if url.startswith("https:") and ca_file:
        options += f" --cacert {shlex.quote(ca_file)}"
    elif url.startswith("https:") and os.environ.get(CA_SETTING):
        options += f' --cacert "${CA_SETTING}"'
    if has_tokens:
        from_file = f'$(cat "${FILE_SETTING}")'
        token = f"${TOKEN_SETTING}" if os.environ.get(TOKEN_SETTING) else from_file
        if token_file:
            token = f"$(cat {shlex.quote(token_file)})"
        options += f' --header "X-Consul-Token: {token}"'
    return options


def _usage(state: ClusterState) -> KeyUsage | None:
    """Return the key-value store's usage, from the most up-to-date replica."""
    reporting = [
        status for status in state.all_statuses if status.key_store is not None
    ]
    return (
        max(reporting, key=lambda status: status.index).key_store if reporting else None
    )
