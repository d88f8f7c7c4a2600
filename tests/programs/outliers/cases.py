"""The troubles, and the services and callers that they are tried with."""

from dataclasses import replace
from math import inf

from tests.programs.canaries.scenario import Reporting
from tests.programs.outliers.world import Case

ADAPTIVE = {"balancing": {"policy": "adaptive"}}
HASHED = {"balancing": {"policy": "consistent_hash"}}


def _sets(when=lambda _: True, **fields):
    def trouble(call):
        if when(call):
            for name, value in fields.items():
                setattr(call, name, value(call) if name == "takes_s" else value)

    return trouble


def _share(share):
    return lambda call: call.random.random() < share


def _is_broken(call):
    return call.is_broken_caller


fails, hangs = _sets(status=500), _sets(takes_s=lambda _: inf)

SICK = {
    "hangs": Case(hangs, sick=1),
    "hangs-of-slow": Case(hangs, sick=1, least_s=1.5, too_slow_s=1.9),
    "500": Case(fails, sick=1),
    "slower": Case(_sets(takes_s=lambda call: call.takes_s + 1), sick=1),
    "30%": Case(_sets(_share(0.3), status=500), sick=1),
    "429": Case(_sets(status=429), sick=1),
}
HARMLESS = {
    "caller": Case(_sets(_is_broken, status=500), broken_per_s=2),
    "busy-caller": Case(_sets(_is_broken, status=500), broken_per_s=30),
    "neighbour": Case(
        _sets(_is_broken, status=500), broken_per_s=5, has_one_address=True
    ),
    "firewall": Case(_sets(_is_broken, error=ConnectionRefusedError), broken_per_s=2),
    "impatient": Case(_sets(_is_broken, takes_s=lambda _: 3), broken_per_s=5),
    "path": Case(_sets(_share(0.3), status=500)),
    "half": Case(_sets(_share(0.5), status=500)),
    "every-2nd": Case(_sets(lambda call: call.number % 2, status=500)),
    "every-5th": Case(_sets(lambda call: not call.number % 5, status=500)),
    "key": Case(
        _sets(lambda c: c.key == "user-0", status=500),
        keys=500,
        has_hot_key=True,
        policy=HASHED,
    ),
    "dependency": Case(fails),
    "all-hang": Case(hangs),
    "all-slow": Case(_sets(takes_s=lambda call: call.takes_s + 2.5), patience_s=10),
    "long-polls": Case(_sets(_share(0.2), takes_s=lambda _: 40), patience_s=60),
    "hedged": Case(_sets(_share(0.1), takes_s=lambda _: 1), patience_s=0.1),
}
# The mean time of a call decides the load: at 0.1 s, five instances are saturated.
OVERLOADED = {
    f"overload-{pct}": Case(
        _sets(takes_s=lambda call, pct=pct: call.random.expovariate(1_000 / pct)),
        calls_per_s=50,
        has_queues=True,
        too_slow_s=1.9,
    )
    for pct in (95, 110, 200)
}


def _split(pct):
    shares = {"v2": pct, "v1": 100 - pct}.items()
    split = [{"subset": {"version": name}, "pct": pct} for name, pct in shares]
    return {"routes": [{"split": split}]}


def _in_turn(call):
    """The second instance fails shortly, and later the first one fails for good."""
    return call.at_s < 4 if call.instance else call.at_s > 20


# The cases below have their own instances, as some get only some callers' calls.
_ZONES = Case(fails, instances=4, zones="aabb", callers_zone="a")
# A short ejection must show whose fault it is. That is remembered for five minutes.
_IN_ZONE = replace(
    _ZONES,
    trouble=HARMLESS["caller"].trouble,
    callers_zone="b",
    calls_per_s=3,
    broken_per_s=3,
    lasts_s=290,
)
_MOSTLY = Case(_sets(_share(0.6), status=500), instances=4, of_v2=3)
# The last calls to the other zone fail. Then the callers' own zone fails.
_IDLE_PEER = Case(
    _sets(_in_turn, status=500),
    sick=2,
    instances=2,
    zones="ba",
    callers_zone="b",
    broken_per_s=1,
    broken_for_s=3,
)
UNEVEN_HARMLESS = {
    "zone-caller": _IN_ZONE,
    "zone-of-three": replace(_IN_ZONE, instances=3, zones="abc"),
    "zone-firewall": replace(_IN_ZONE, trouble=HARMLESS["firewall"].trouble),
    "zone-shared": replace(_IN_ZONE, callers_zone="a", broken_per_s=9),
    "zone-majority": replace(_IN_ZONE, instances=3, zones="aab", lasts_s=60),
    "zone-crowd": replace(_IN_ZONE, calls_per_s=20),
    "one-route": Case(
        _sets(lambda call: _is_broken(call) and not call.instance, status=500),
        broken_per_s=150,
        lasts_s=15,
    ),
    "rare-calls": Case(fails, calls_per_s=0.1, lasts_s=600),
    "idle-version": replace(_MOSTLY, policy=_split(100)),
    "small-version": replace(_MOSTLY, policy=_split(99)),
    "unrouted-version": replace(
        _MOSTLY, of_v2=2, policy={"routes": [{"subset": {"version": "v2"}}]}
    ),
    "slow-restart": replace(HARMLESS["all-slow"], instances=2, joins_s=30),
    "outage-restart": Case(fails, instances=4, joins_s=30),
}
UNEVEN_SICK = {
    "whole-zone": replace(_ZONES, sick=2),
    "only-in-zone": replace(_ZONES, sick=1, zones="abbb"),
    "canary": Case(fails, sick=1, of_v2=1, policy=_split(50)),
    "whole-version": Case(fails, sick=2, instances=4, of_v2=2, policy=_split(100)),
    "leader-refuses": Case(
        _sets(error=ConnectionRefusedError), sick=1, has_leader=True
    ),
    "idle-peer": _IDLE_PEER,
    "idle-for-long": replace(
        _IDLE_PEER,
        trouble=_sets(
            lambda call: _in_turn(call) and (call.instance or call.number % 5),
            status=500,
        ),
        calls_per_s=1,
        lasts_s=1_200,
    ),
    "in-turn": Case(_sets(_in_turn, status=500), sick=2, instances=2),
}
# One instance hangs, and the caller's timeout or its successes are unusual.
ODD_HANGS = {
    "short-timeout": Case(hangs, sick=1, patience_s=0.3),
    "beside-slow-calls": Case(
        lambda call: (
            _sets(_share(0.2), takes_s=lambda _: 1.7) if call.instance else hangs
        )(call),
        too_slow_s=1.9,
    ),
    "long-timeout": Case(
        hangs, sick=1, patience_s=60, has_registry=False, lasts_s=900, calls_per_s=2
    ),
}
CALLERS = {
    "busy": {},
    "timeouts": {"gives_up": False},
    "quiet": {"callers": 50},
    "picks": {"callers": 3, "reporting": Reporting.SINGLE, "gives_up": False},
}


def _passing(case):
    return replace(case, lasts_s=10, after_s=45)


def _all():
    for kind, callers in CALLERS.items():
        for strategy, policy in {"rr": {}, "adaptive": ADAPTIVE}.items():
            for name, case in (SICK | HARMLESS | OVERLOADED).items():
                case = replace(case, policy=case.policy or policy, **callers)
                for n in (5,) if case.has_queues else (2, 5, 50):
                    yield f"{name} {kind} {strategy} of-{n}", replace(case, instances=n)
                if case.sick:
                    yield f"recovers {name} {kind} {strategy}", _passing(case)
                if case.sick and kind != "picks":
                    yield (
                        f"{name} {kind} {strategy} alone",
                        replace(case, has_registry=False),
                    )
        for name, case in (SICK | HARMLESS).items():
            yield f"{name} {kind} elected", replace(case, has_leader=True, **callers)
        for name in ("hangs", "500"):
            case = replace(SICK[name], keys=500, policy=HASHED, **callers)
            yield f"{name} {kind} hashed of-5", case
            yield f"recovers {name} {kind} hashed", _passing(case)
        for name, case in (UNEVEN_HARMLESS | UNEVEN_SICK).items():
            if kind != "timeouts":
                yield f"{name} {kind} uneven", replace(case, **callers)
        yield f"three-of-four {kind}", Case(fails, sick=3, instances=4, **callers)
    for name, case in ODD_HANGS.items():
        yield f"{name} few odd", replace(case, callers=5)


def _deferred(name, case):
    """A case keeps its limit if the callers defer. Adaptive ones would add little."""
    trouble, callers, *rest = name.removeprefix("recovers ").split()
    is_plain = "adaptive" not in rest and trouble not in OVERLOADED
    if is_plain and callers in ("busy", "quiet", "few") and case.has_registry:
        yield f"deferred {name}", replace(case, defers=True)


CASES = dict(_all())
CASES |= {n: c for name, case in CASES.items() for n, c in _deferred(name, case)}
