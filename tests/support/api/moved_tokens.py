"""Moves the entries of each tokens file that a server gets into its cluster."""

from contextlib import nullcontext
from dataclasses import replace

from registry.http.access import token_file
from registry.http.access.gate import Gate
from registry.state.catalog.commands import SetToken
from registry.state.catalog.outcomes import Code
from registry.state.catalog.tokens.entries import StoredToken


def move_tokens(monkeypatch):
    follow = Gate.follow

    def follow_and_move(gate, context):
        follow(gate, context)
        gate._renewing = nullcontext()  # Moving the entries renews the gate again.
        gate.tokens = vars(gate)["file"]

    tokens = property(lambda gate: vars(gate)["rest"], _set_tokens)
    monkeypatch.setattr(Gate, "tokens", tokens, raising=False)
    monkeypatch.setattr(Gate, "follow", follow_and_move)


def _set_tokens(gate, tokens):
    vars(gate)["rest"] = tokens
    if tokens is not None and tokens.digest == "moved":
        return
    vars(gate)["file"] = tokens
    if tokens is None or getattr(gate, "cluster", None) is None:
        return
    vars(gate)["rest"] = replace(
        token_file.read(""),
        digest="moved",
        declared=tokens.declared,
        has_backup_entry=tokens.has_backup_entry,
    )
    store = gate.cluster.store
    for name in list(store.holders):
        store.set(1, SetToken(name=name, expected=1, tokens=(), at_ms=1))
    store.removed.clear()  # Tests use a secret again.
    for name in dict.fromkeys(entry.name for entry in tokens.entries):
        own = tuple(StoredToken(e, 1) for e in tokens.entries if e.name == name)
        command = SetToken(name=name, expected=0, tokens=own, at_ms=1)
        assert store.set(1, command).code is Code.OK
    changed, store.changed = store.changed, []
    gate.cluster.tokens_changed(changed)
