"""The import rules of the architecture, stated by folder.

Each rule takes a module and returns its violations as text, so that the rules
themselves can be tested with planted sources.
"""

import ast
import sys
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import cache

OWN = ("registry", "cluster", "tests", "bench", "docs")
STDLIB = frozenset(sys.stdlib_module_names)

# The parts of some packages, from the outside to the inside. A part imports only itself
# and parts of lower lines. A dotted name takes a file or folder out of its parent, and
# REST stands for everything that is not listed.
REST = "*"
ORDERS = {
    "registry": (
        ("__main__",),
        ("cli",),
        ("commands",),
        ("loadtest", "proxy", "sync"),
        ("client", "node"),
        ("protocols",),
        ("console",),
        ("http",),
        ("config",),
        ("diagnosis", "telemetry"),
        ("routing",),
        ("coordination", "discovery"),
        ("health",),
        ("replication",),
        ("limits",),
        ("selection", "wire"),
        ("state",),
        ("ports", "support"),
        ("errors", "model", "version"),
    ),
    "registry.coordination": (("locks",), ("keys",)),
    "registry.diagnosis": ((REST,), ("service_states",)),
    "registry.discovery": (("copies", "machines"), (REST, "registration")),
    "registry.health": ((REST,), ("leases",)),
    "registry.limits": (("quotas",), ("budgets", "overload")),
    "registry.routing": (("canaries",), (REST,), ("traffic",), ("callers",)),
    "registry.selection": ((REST,), ("balancing",)),
    "registry.state": (("locks",), ("keys",), ("catalog",)),
    "registry.support": (
        ("certificates", "kubernetes", "names"),
        ("outbound", "parsing", "wording"),
        ("backoff", "bounded_map", "private_apis"),
    ),
    "registry.wire": (("advice", "fields"), (REST,)),
    "registry.client": (
        ("seed",),
        ("integrations",),
        ("private_apis.aiohttp_calls",),
        ("integrations.aiohttp_hops",),
        ("blocking",),
        # A program of its own. A running gunicorn of an older version knows this name.
        ("loop_thread", "presence.helper"),
        ("aio",),
        ("calling", "presence"),
        ("locking", "watching"),
        ("asking", "picking"),
        ("authorities", "listing", "options", "signals", "unentered"),
        ("credentials", "errors", "instance"),
        ("decoding",),
        ("background", "file_options", "forks", "private_apis", "switches", "uwsgi"),
    ),
    "registry.http": (
        ("server",),
        ("fast",),
        ("app",),
        ("callers",),
        ("guard",),
        ("context", "mounts"),
        ("refusal_log", "watchers"),
        ("access", "connections", "fillers"),
        ("compression", "reading"),
        ("answers", "problems", "warnings"),
        ("request",),
    ),
    "registry.protocols.native": (
        ("frontend",),
        ("hints",),
        ("api",),
        ("openapi", "stream"),
        ("endpoints",),
        ("problems", "rules"),
        ("messages",),
    ),
}
_LINES = {
    package: {part: number for number, parts in enumerate(order) for part in parts}
    for package, order in ORDERS.items()
}
PROTOCOLS = ("consul", "dns", "eureka", "native", "xds")

# Replicated state must be the same everywhere, so these compute and do nothing else.
PURE = (
    "registry/state/",
    "registry/selection/",
    "registry/support/names/labels.py",
    "registry/support/names/leader_tag.py",
    "registry/model.py",
    "registry/support/names/addresses.py",
    "registry/support/names/prefix_patterns.py",
    "registry/support/names/remote_names.py",
)
PURE_LIBRARIES = (
    "abc", "array", "bisect", "collections", "copy", "dataclasses", "enum",
    "functools", "hashlib", "heapq", "ipaddress", "itertools", "math", "msgspec",
    "operator", "re", "string", "struct", "sys.intern", "sys.version_info",
    "types", "typing", "urllib.parse", "zlib", "os.path.commonprefix",
    "sortedcontainers", "weakref", "registry.model", "registry.selection",
    "registry.state", "registry.support.names.addresses",
    "registry.support.names.leader_tag", "registry.support.names.prefix_patterns",
    "registry.support.names.remote_names",
)  # fmt: skip

CLUSTER_USERS = (
    "registry/node/",
    "registry/replication/",
    "registry/ports.py",  # Names the cluster's values for the other folders.
    "registry/commands/operate/keygen.py",  # Only the cluster knows what a key is.
    "registry/commands/operate/chart/secrets.py",  # It derives the read key.
)
CLIENT = "registry/client/"
CLIENT_USERS = (
    "registry/commands/", "registry/loadtest/", "registry/sync/", "registry/proxy/",
)  # fmt: skip
CLIENT_LIBRARIES = (
    "registry.support.backoff",
    "registry.support.bounded_map",
    "registry.support.names.addresses",
    "registry.state.catalog.limits",
    "registry.state.catalog.policies.policy",
    "registry.state.catalog.records",
    "registry.client",
    "registry.support.outbound",
    "registry.support.names.labels",
    "registry.support.names.leader_tag",
    "registry.support.names.member_list",
    "registry.model",
    "registry.support.names.remote_names",
    "registry.selection",
    "registry.support.parsing",
    "registry.support.wording",
    "aiohttp",
    "msgspec",
)
INTEGRATIONS = "registry/client/integrations/"
INTEGRATED = ("httpx", "multidict", "requests", "urllib3", "yarl")

OWNERS = {
    "aiodns": "registry/health/probes/",
    "aiohttp": "registry/",
    "click": "registry/commands/",
    "cryptography": "cluster/transport/ or registry/support/certificates/",
    "dns": "registry/protocols/dns/",
    "envoy": "registry/protocols/xds/grpc/",
    "google": "registry/protocols/xds/grpc/",
    "grpc": "registry/health/probes/ or registry/protocols/xds/grpc/",
    "hdbcli": "registry/telemetry/sinks/",
    "jwt": "registry/http/access/",
    "lark": "registry/sync/files/hcl.py",
    "opentelemetry": "registry/proxy/tracing.py",
    "prometheus_client": "registry/telemetry/",
    "pysyncobj": "cluster/raft/library.py",
    "re2": "registry/protocols/consul/reading/filtering/",
    "rich": "registry/commands/",
    "yaml": "registry/sync/files/ or registry/commands/change/settings/files.py",
}

TLS_MAKERS = (
    "registry/support/outbound/client_tls.py",
    # Certificates grant rights there, so these two verify more narrowly.
    "cluster/transport/tls.py",
    "registry/http/access/certificates.py",
    # An application's own calls verify as its HTTP library does.
    INTEGRATIONS,
)
MAKE_A_CONTEXT = (
    "SSLContext", "create_default_context", "_create_default_https_context",
    "_create_stdlib_context", "_create_unverified_context",
)  # fmt: skip
# These make a context of their own, unless they get this argument.
NEED_A_CONTEXT = {
    "ApiTransport": "tls",
    "ClientSession": "connector",
    "HTTPSConnection": "context",
    "HTTPSHandler": "context",
    "HttpTransport": "tls",
    "TCPConnector": "ssl",
    "aiohttp.request": "connector",
    "urlopen": "context",
}


@dataclass(frozen=True, slots=True)
class Module:
    """One source file; ``path`` with slashes, from the top of the project."""

    path: str
    source: str

    @property
    def tree(self) -> ast.Module:
        """Its syntax tree."""
        return ast.parse(self.source, self.path)

    @property
    def name(self) -> str:
        """Its dotted name."""
        return self.path.removesuffix(".py").removesuffix("/__init__").replace("/", ".")

    def within(self, places: Iterable[str]) -> bool:
        """Tell if it is one of the files or in one of the folders (``.../``)."""
        return self.path.startswith(tuple(places))


@cache  # Each rule asks for it, and parsing takes long.
def imports(module: Module) -> list[str]:
    """Every name imported, wherever it stands; ``from a import b`` gives ``a.b``."""
    found: list[str] = []
    for node in ast.walk(module.tree):
        if isinstance(node, ast.Import):
            found += [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom) and node.level == 0:
            found += [f"{node.module}.{alias.name}" for alias in node.names]
        elif isinstance(node, ast.Call) and node.args:
            name = getattr(node.func, "attr", getattr(node.func, "id", ""))
            first = node.args[0]
            if name in ("import_module", "__import__") and isinstance(
                first, ast.Constant
            ):
                found.append(str(first.value))
    return found


def under(name: str, packages: Iterable[str]) -> bool:
    """Tell if ``name`` is one of the packages, or inside one."""
    return any(name == p or name.startswith(f"{p}.") for p in packages)


def imports_point_downwards(module: Module) -> list[str]:
    """In each package of ``ORDERS``, a part imports itself and parts of lower lines."""
    found = []
    for package, line in _LINES.items():
        part = _ordered_part(module.name, package)
        if part and part not in line:
            found.append(
                f"{module.path}: {part} has no place in the order of {package}"
            )
        elif part:
            found += [
                f"{module.path}: {part} must not import {name}"
                for name in imports(module)
                if (other := _ordered_part(name, package)) in line
                and other != part
                and line[other] <= line[part]
            ]
    return found


def _ordered_part(name: str, package: str) -> str:
    """Return the name under which the order of a package lists a module, or should."""
    line, first = _LINES[package], _part(name, package)
    second = f"{first}.{_part(name, f'{package}.{first}')}"
    if second in line:
        return second
    return REST if first and first not in line and REST in line else first


def protocols_stand_apart(module: Module) -> list[str]:
    """No protocol imports another one, and the files that they share import none."""
    own = _part(module.name, "registry.protocols")
    return [
        f"{module.path} must not import the protocol {other}"
        for name in (imports(module) if own else ())
        if (other := _part(name, "registry.protocols")) in PROTOCOLS and other != own
    ]


def _part(name: str, package: str) -> str:
    """Return the folder or file of a package that a name is in; empty: none."""
    inside = name.removeprefix(f"{package}.")
    return "" if inside == name else inside.partition(".")[0]


def pure_rooms_stay_pure(module: Module) -> list[str]:
    """The catalog, balancing and the model import a short list, and do no I/O."""
    if not module.within(PURE):
        return []
    used = [name for name in imports(module) if name != "sys"]
    # Of sys, which holds half of the outside world, what is used counts.
    used += [
        ast.unparse(node)
        for node in ast.walk(module.tree)
        if isinstance(node, ast.Attribute) and ast.unparse(node.value) == "sys"
    ]
    wrong = [name for name in used if not under(name, PURE_LIBRARIES)]
    wrong += [
        node.func.id
        for node in ast.walk(module.tree)
        if isinstance(node, ast.Call)
        and isinstance(node.func, ast.Name)
        and node.func.id in ("open", "print", "input", "hash")
    ]
    return [f"{module.path} is pure and must not use {name}" for name in wrong]


def cluster_is_used_through_few_rooms(module: Module) -> list[str]:
    """cluster/ replicates bytes: it knows no service, and few folders know it."""
    if module.within(("cluster/",)):
        return [
            f"{module.path} must not import {name}"
            for name in imports(module)
            if under(name, ("registry",))
        ]
    if not module.within(("registry/",)) or module.within(CLUSTER_USERS):
        return []
    return [
        f"{module.path} must not import {name}"
        for name in imports(module)
        if under(name, ("cluster",))
    ]


def client_stands_alone(module: Module) -> list[str]:
    """The client library works without the server, and the server without it."""
    names = imports(module)
    if not module.within((CLIENT,)):
        if not module.within(("registry/",)) or module.within(CLIENT_USERS):
            return []
        return [
            f"{module.path} is no client and must not import {name}"
            for name in names
            if under(name, ("registry.client",))
        ]
    allowed = CLIENT_LIBRARIES + (INTEGRATED if module.within((INTEGRATIONS,)) else ())
    return [
        f"{module.path} is part of the client and must not import {name}"
        for name in names
        if not (under(name, allowed) or name.partition(".")[0] in STDLIB)
    ]


def libraries_have_one_owner(module: Module) -> list[str]:
    """Each library is used in one folder; the product never imports its tests."""
    if not module.within(("registry/", "cluster/")):
        return []
    return [
        f"{module.path} must not import {name}; only {owner} may"
        for library, owner in OWNERS.items()
        if not module.within(owner.split(" or "))
        for name in imports(module)
        if under(name, (library,))
    ] + [
        f"{module.path} is part of the product and must not import {name}"
        for name in imports(module)
        if under(name, ("tests", "bench", "docs"))
    ]


def tls_contexts_are_made_in_one_place(module: Module) -> list[str]:
    """The defaults of Python and of libraries differ from version to version."""
    if not module.within(("registry/", "cluster/")) or module.within(TLS_MAKERS):
        return []
    return [
        f"{module.path}:{node.lineno} must take its TLS context from {TLS_MAKERS[0]}"
        for node in ast.walk(module.tree)
        if (isinstance(node, ast.Attribute) and node.attr == "verify_flags")
        or (isinstance(node, ast.Call) and _makes_a_context(node))
    ]


def _makes_a_context(call: ast.Call) -> bool:
    whole_name = ast.unparse(call.func)
    name = whole_name.rpartition(".")[2]
    given = {keyword.arg: keyword.value for keyword in call.keywords}
    needed = NEED_A_CONTEXT.get(name) or NEED_A_CONTEXT.get(whole_name)
    if name in MAKE_A_CONTEXT or (needed and needed not in given):
        return True
    # `ssl=True` and `context=None` ask for the default.
    value = given.get(needed or "ssl")
    if isinstance(value, ast.BoolOp):
        value = value.values[-1]
    return isinstance(value, ast.Constant)


def no_file_imports_a_test(module: Module) -> list[str]:
    """What several tests need stands in a file without tests."""
    return [
        f"{module.path} must not import {name}; move that to a file without tests"
        for name in imports(module)
        if under(name, ("tests",))
        and any(p.startswith("test_") or p == "conftest" for p in name.split("."))
    ]


def programs_stand_apart(module: Module) -> list[str]:
    """The programs of the tests hold no tests, and use only support and samples."""
    if not module.within(("tests/programs/",)):
        return []
    if module.name.rpartition(".")[2].startswith("test_"):
        return [f"{module.path}: a test does not belong in tests/programs/"]
    return [
        f"{module.path} is a program and must not import {name}"
        for name in imports(module)
        if under(name, ("tests",))
        and not under(name, ("tests.programs", "tests.support", "tests.formats"))
    ]


def tools_need_no_tests(module: Module) -> list[str]:
    """Benchmarks and the manual's generators run without tests/ and pytest."""
    if not module.within(("bench/", "docs/")):
        return []
    return [
        f"{module.path} must not import {name}; shared code belongs in bench/"
        for name in imports(module)
        if under(name, ("tests", "pytest", "_pytest"))
    ]


def circles(modules: Iterable[Module]) -> list[str]:
    """Return the modules that import each other, if only through others."""
    known = {module.name: module for module in modules}
    targets = {
        name: {_module_of(target, known) for target in imports(module)} - {name, ""}
        for name, module in known.items()
    }
    # What imports none of the rest, or is imported by none of it, is in no circle.
    while True:
        imported = set().union(*targets.values())
        done = {n for n, others in targets.items() if not others or n not in imported}
        if not done:
            return sorted(targets)
        targets = {n: targets[n] - done for n in targets.keys() - done}


def _module_of(name: str, known: dict[str, Module]) -> str:
    if name in known:
        return name
    parent = name.rpartition(".")[0]
    return parent if parent in known else ""


Rule = Callable[[Module], list[str]]
RULES: tuple[Rule, ...] = (
    imports_point_downwards,
    protocols_stand_apart,
    pure_rooms_stay_pure,
    cluster_is_used_through_few_rooms,
    client_stands_alone,
    libraries_have_one_owner,
    tls_contexts_are_made_in_one_place,
    no_file_imports_a_test,
    programs_stand_apart,
    tools_need_no_tests,
)
