"""The rules for the tests themselves."""

import ast
import re

from tests.support.import_rules import Module

# A shorter deadline times the machine, instead of ending a test that hangs.
MIN_DEADLINE_S = 10
# Shared helpers that assert a wall time. Only `realtime` tests may call them.
ASSERT_A_TIME = {"expect_failure_is_noticed", "expect_within", "keeps_its_leader"}
# Shared helpers that return a wall time.
RETURN_A_TIME = {"at_best_s", "longest_gap_s"}
CLOCKS = {"monotonic", "monotonic_ns", "perf_counter", "perf_counter_ns", "time"}
UNREPEATABLE = CLOCKS | {"time_ns", "now", "getpid", "urandom", "randbelow", "uuid4"}

_FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)
_TIMING_CALL = re.compile(
    rf"\b({'|'.join(CLOCKS | ASSERT_A_TIME | RETURN_A_TIME)}|timeout|wait_for)\("
)


def only_realtime_tests_assert_a_wall_time(module: Module) -> list[str]:
    """Other tests set no upper bound on a measured time, and no short deadline.

    Lower bounds, CPU time, virtual time and the deadline of a polling loop are allowed.
    """
    is_judged = module.within(("tests/",)) and not module.within(("tests/programs/",))
    if not is_judged or not _TIMING_CALL.search(module.source):
        return []
    tree = module.tree
    assigned = {
        _name(node.targets[0]): node.value
        for node in tree.body
        if isinstance(node, ast.Assign)
    }
    if _uses(assigned.get("pytestmark"), {"realtime"}):
        return []
    functions = list(_judged_functions(tree))
    sources = CLOCKS | RETURN_A_TIME
    sources |= {one.name for one in functions if _returns_a_time(one, sources)}
    return [
        f"{module.path}:{node.lineno} asserts a wall time: assert an order of events"
        " or a cause instead, or mark the test `realtime`"
        for function in functions
        for node in (
            *_upper_bounds(function, sources),
            *_short_deadlines(function, assigned),
            *_calls(function, ASSERT_A_TIME),
        )
    ]


def registrations_use_the_shared_helper(module: Module) -> list[str]:
    """No test file has a function or method called `register` or `_register`."""
    is_test = module.name.rpartition(".")[2].startswith("test_")
    if not is_test or not re.search(r"def _?register\(", module.source):
        return []
    return [
        f"{module.path}:{node.lineno} defines {node.name}:"
        " use tests/support/registrations.py"
        for node in _all(module.tree, _FUNCTIONS)
        if node.name in ("register", "_register")
    ]


def seeds_can_be_repeated(module: Module) -> list[str]:
    """No test takes a seed from the clock or from the system."""
    if not module.within(("tests/",)) or module.within(("tests/programs/",)):
        return []
    if not re.search(r"seed|SEED|Random\(|import random", module.source):
        return []
    is_shared = bool(re.search(r"^import random$", module.source, re.MULTILINE))
    return [
        f"{module.path}:{node.lineno} draws other numbers in each run:"
        " use run_seed() or policy_seed(), from tests/support/seeds.py"
        for node in _all(module.tree, (ast.Assign, ast.keyword, ast.Call))
        if _is_unrepeatable(node, has_shared_generator=is_shared)
    ]


def _is_unrepeatable(node, *, has_shared_generator):
    if not isinstance(node, ast.Call):
        name = node.arg if isinstance(node, ast.keyword) else _name(node.targets[0])
        return str(name).lower().endswith("seed") and _calls(node, UNREPEATABLE)
    if _name(node.func) in ("Random", "SystemRandom"):
        return not node.args or _calls(node, UNREPEATABLE)
    return has_shared_generator and re.fullmatch(r"random\.\w+", ast.unparse(node.func))


def _judged_functions(scope):
    for node in scope.body:
        marks = getattr(node, "decorator_list", ())
        if any(_uses(mark, {"realtime", "virtually"}) for mark in marks):
            continue
        if isinstance(node, ast.ClassDef):
            yield from _judged_functions(node)
        elif isinstance(node, _FUNCTIONS) and node.name not in ASSERT_A_TIME:
            yield node


def _returns_a_time(function, sources):
    times = _variables_with_times(function, sources)
    returns = _all(function, ast.Return)
    return any(_is_time(node.value, sources, times) for node in returns)


def _variables_with_times(function, sources):
    times = set()
    for node in sorted(_all(function, ast.Assign), key=lambda node: node.lineno):
        target, value = node.targets[0], node.value
        if isinstance(target, ast.Tuple) and isinstance(value, ast.Tuple):
            pairs = zip(target.elts, value.elts, strict=False)
            times |= {_name(to) for to, one in pairs if _is_time(one, sources, times)}
        elif _is_time(value, sources, times):
            names = {one.id for one in _all(target, ast.Name)}
            # Among several results, only the unit shows which one is the time.
            times |= {one for one in names if len(names) == 1 or one.endswith("_s")}
    return times


def _is_time(node, sources, times):
    if isinstance(node, ast.Call) and _name(node.func) not in ("min", "max", "abs"):
        return _name(node.func) in sources
    if isinstance(node, ast.BinOp) and isinstance(node.op, ast.Div):
        return _is_time(node.left, sources, times)
    if isinstance(node, ast.Call | ast.BinOp | ast.Await | ast.Tuple):
        return any(_is_time(one, sources, times) for one in ast.iter_child_nodes(node))
    return isinstance(node, ast.Name) and node.id in times


def _upper_bounds(function, sources):
    times = _variables_with_times(function, sources)
    polling = {node for loop in _all(function, ast.While) for node in loop.body}
    return [
        node
        for node in _all(function, ast.Assert)
        if node not in polling
        and any(_is_time(side, sources, times) for side in _smaller_sides(node.test))
    ]


def _smaller_sides(condition):
    for node in _all(condition, ast.Compare):
        sides = (node.left, *node.comparators)
        for left, operator, right in zip(sides, node.ops, sides[1:], strict=False):
            if isinstance(operator, ast.Lt | ast.LtE) or _calls(right, {"approx"}):
                yield left
            elif isinstance(operator, ast.Gt | ast.GtE):
                yield right


def _short_deadlines(function, assigned):
    if _uses(function, {"TimeoutError"}):  # The test expects the deadline to pass.
        return
    for call in _calls(function, {"timeout", "wait_for"}):
        if _uses(call.func, {"asyncio"}):
            last = (*call.args, *(one.value for one in call.keywords))[-1]
            seconds = getattr(assigned.get(_name(last), last), "value", None)
            if isinstance(seconds, int | float) and seconds < MIN_DEADLINE_S:
                yield call


def _all(node, kind):
    return [one for one in ast.walk(node) if isinstance(one, kind)]


def _calls(node, names):
    return [one for one in _all(node, ast.Call) if _name(one.func) in names]


def _uses(node, names):
    return node is not None and any(_name(one) in names for one in ast.walk(node))


def _name(node):
    return getattr(node, "attr", getattr(node, "id", ""))


RULES = (
    only_realtime_tests_assert_a_wall_time,
    registrations_use_the_shared_helper,
    seeds_can_be_repeated,
)
