"""The rules that keep the texts of causes in one file, and decisions away from them."""

import ast
import re

from registry.state.catalog.causes import cause_texts
from registry.state.catalog.causes.cause_kinds import CauseKind, kind_of
from tests.support.import_rules import Module

# cause_texts.py writes causes, cause_kinds.py reads them, cause_wording.py shows them.
OWNERS = ("registry/state/catalog/causes/",)
SEARCHES = {
    *("startswith", "endswith", "find", "rfind", "index", "count", "lower", "casefold"),
    *("partition", "rpartition", "split", "rsplit", "removeprefix", "removesuffix"),
    *("match", "fullmatch", "search", "findall", "finditer", "sub"),
}
COMMANDS_WITH_A_CAUSE = {"SetStatus", "SetBreaker", "Undrain"}
_IN_SCRIPTS = re.compile(
    r"[cC]ause\??\.(startsWith|endsWith|includes|indexOf|match|search)\("
    r"|[cC]ause *[!=]==? *[\"'`]\w|\.(test|exec)\([\w.?]*[cC]ause\)"
)


def causes_are_read_by_their_kind(module: Module) -> list[str]:
    """The product neither searches a cause, nor compares it with a fixed text."""
    if not _is_judged(module):
        return []
    nodes = list(ast.walk(module.tree))
    texts = {"cause_texts"} | {
        alias.asname or alias.name
        for node in nodes
        if isinstance(node, ast.ImportFrom) and node.module == cause_texts.__name__
        for alias in node.names
    }
    aliases = {
        _name(node.targets[0])
        for node in nodes
        if isinstance(node, ast.Assign) and _is_cause(node.value)
    }
    return [
        f"{module.path}:{node.lineno} looks into a cause: use cause_kinds.kind_of"
        for node in nodes
        if _looks_into_a_cause(node, texts, aliases)
    ]


def causes_are_written_in_one_file(module: Module) -> list[str]:
    """No other file spells out a stored cause, or gives a command a text of its own."""
    if not _is_judged(module):
        return []
    return [
        f"{module.path}:{node.lineno} spells out a cause: move it to cause_texts.py"
        for node in ast.walk(module.tree)
        if _spells_a_cause(node)
    ]


def lines_that_search_causes(script: str) -> list[str]:
    """Return such lines of the console's JavaScript."""
    return [line for line in script.splitlines() if _IN_SCRIPTS.search(line)]


def _is_judged(module):
    is_product = module.within(("registry/",)) and not module.within(OWNERS)
    return is_product and "cause" in module.source


def _looks_into_a_cause(node, texts, aliases):
    if isinstance(node, ast.Match):
        return _is_cause(node.subject)
    if isinstance(node, ast.Call) and getattr(node.func, "attr", "") in SEARCHES:
        parts = (node.func.value, *node.args)
        return any(_is_cause(part) or _uses(part, texts | aliases) for part in parts)
    if isinstance(node, ast.Compare):
        sides = (node.left, *node.comparators)
        is_within = isinstance(node.ops[0], ast.In | ast.NotIn)
        return any(_uses(side, texts) for side in sides) or (
            any(map(_is_cause, sides)) and (is_within or any(map(_is_fixed, sides)))
        )
    return False


def _spells_a_cause(node):
    if isinstance(node, ast.Call) and _name(node.func) in COMMANDS_WITH_A_CAUSE:
        given = (one.value for one in node.keywords if one.arg == "cause")
        return any(isinstance(one, ast.Constant | ast.JoinedStr) for one in given)
    if isinstance(node, ast.Constant) and isinstance(node.value, str):
        is_code_with_text = re.match(r"(?!warning)[a-z_]+: ", node.value)
        return bool(is_code_with_text) and kind_of(node.value) is not CauseKind.UNKNOWN
    return False


def _name(node):
    return str(getattr(node, "attr", getattr(node, "id", "")))


def _is_cause(node):
    """True for `cause`, `x.last_cause`, `x["cause"]`, `str(x.get("cause"))[:9]`."""
    if isinstance(node, ast.Subscript):
        return _is_cause(node.value) or _is_key(node.slice)
    if isinstance(node, ast.Call) and node.args:
        is_converted = _name(node.func) in ("str", "plain") and _is_cause(node.args[0])
        return is_converted or _is_key(node.args[0])
    return _name(node).split("_")[-1] == "cause"


def _is_key(node):
    return isinstance(node, ast.Constant) and node.value in ("cause", "breaker_cause")


def _is_fixed(node):
    if isinstance(node, ast.Constant):
        return bool(node.value)
    return isinstance(node, ast.JoinedStr) or _name(node).isupper()


def _uses(node, texts):
    return any(isinstance(one, ast.Name) and one.id in texts for one in ast.walk(node))


RULES = (causes_are_read_by_their_kind, causes_are_written_in_one_file)
