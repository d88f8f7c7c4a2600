"""The rules that keep prefix patterns and remote names in `registry/support/names/`."""

import ast

from tests.support.import_rules import Module

PATTERNS_HOME = "registry/support/names/prefix_patterns.py"
# These may do anything with the mark.
MARK_OWNERS = (
    "registry/support/names/remote_names.py",
    "registry/model.py",  # remote_names.py imports it.
    "registry/sync/importing/eureka.py",  # Foreign ids may have several marks.
)
# These run for each write, request or DNS query. `MARK in name` saves them a call.
HOT = (
    "registry/state/catalog/",
    "registry/discovery/watch.py",
    "registry/http/access/grants.py",
    "registry/protocols/dns/service_names.py",
    "registry/protocols/spellings.py",
)
NAMES = ("name", "service", "service_name", "service_id", "sync")
DATACENTERS = ("datacenter", "there", "dc")


def prefix_patterns_are_matched_in_one_file(module: Module) -> list[str]:
    """No other file asks whether a text ends with a star."""
    if not module.within(("registry/",)) or module.path == PATTERNS_HOME:
        return []
    if '"*"' not in module.source and "EVERY" not in module.source:
        return []
    return [
        f"{module.path}:{node.lineno} looks for a star: use names.prefix_patterns"
        for node in ast.walk(module.tree)
        if _looks_for_a_star(node)
    ]


def remote_names_are_read_in_one_file(module: Module) -> list[str]:
    """No other file splits or joins `shop@west`. Hot code may test for the mark."""
    if not module.within(("registry/",)) or module.within(MARK_OWNERS):
        return []
    if not any(text in module.source for text in ("MARK", '"@"', "}@{")):
        return []
    nodes = list(ast.walk(module.tree))
    allowed = {n.left for n in nodes if _is_in(n)} if module.within(HOT) else ()
    return [
        f"{module.path}:{node.lineno} handles the mark: use names.remote_names"
        for node in nodes
        if (_name(node) == "MARK" and node not in allowed) or _spells_the_mark(node)
    ]


def _looks_for_a_star(node):
    if isinstance(node, ast.Call) and _name(node.func) == "endswith":
        return any(map(_is_star, node.args))
    if isinstance(node, ast.Compare) and _is_star(node.comparators[0]):
        return ast.unparse(node.left).endswith(("[-1]", "[-1:]"))
    return False


def _spells_the_mark(node):
    """URLs also contain "@", so the names of the variables decide."""
    match node:
        case ast.Compare(left=ast.Constant("@"), comparators=[text]):
            return _name(text) in NAMES
        case ast.Call(func=ast.Attribute(value=text), args=[ast.Constant("@"), *_]):
            return _name(text) in NAMES
        case ast.JoinedStr([_, ast.Constant("@"), ast.FormattedValue(value=last)]):
            return _name(last) in DATACENTERS
    return False


def _is_in(node):
    return isinstance(node, ast.Compare) and isinstance(node.ops[0], ast.In | ast.NotIn)


def _is_star(node):
    return getattr(node, "value", None) == "*" or _name(node) == "EVERY"


def _name(node):
    return getattr(node, "attr", getattr(node, "id", ""))


RULES = (prefix_patterns_are_matched_in_one_file, remote_names_are_read_in_one_file)
