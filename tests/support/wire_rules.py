"""The rules that keep the types of answers in `registry/wire/`."""

import ast
from typing import get_args

from tests.support.import_rules import Module

# Its structs are messages between its own processes.
DEMO = "registry/commands/get_started/dev/demo/"


def commands_define_no_structs(module: Module) -> list[str]:
    """A command reads an answer as the struct that the handler has built."""
    if not module.within(("registry/commands/",)) or module.within((DEMO,)):
        return []
    return [
        f"{module.path}:{node.lineno} defines {node.name}: use a type of registry.wire"
        for node in ast.walk(module.tree)
        if isinstance(node, ast.ClassDef)
        and {"Struct", "msgspec.Struct"} & set(map(ast.unparse, node.bases))
    ]


def types_outside_wire(answer) -> list[type]:
    """Return the types in an operation's answer that are defined elsewhere."""
    if isinstance(answer, str):  # A content type, or the policy's schema.
        return []
    if parts := answer if isinstance(answer, tuple) else get_args(answer):
        return [kind for part in parts for kind in types_outside_wire(part)]
    return [] if answer.__module__.startswith("registry.wire.") else [answer]


RULES = (commands_define_no_structs,)
