"""Policies, breakers and picks at real replicas."""

from collections import Counter
from collections.abc import Callable, Iterable
from functools import partial

from bench.launchers.http import ask
from bench.launchers.waiting import wait_until
from tests.support.processes.duties import history

BREAKER = "breaker:"


def put_policy(url: str, name: str, **parts: object) -> None:
    """Set a service's policy."""
    reply = ask(url, f"/services/{name}/policy", method="PUT", body=parts)
    assert reply.status == 200, reply.body


def report(url: str, **fields: object) -> dict[str, object]:
    """Send one report; return what became of it."""
    reply = ask(url, "/report", method="POST", body=fields)
    assert reply.status == 202, reply.body
    return reply.json


def order(url: str, name: str, instance: str, action: str, **fields: object) -> None:
    """Say an operator's word about a breaker."""
    path = f"/breakers/{name}/{instance}/{action}"
    reply = ask(url, path, method="POST", body=fields)
    assert reply.status == 200, reply.body


def breaker(url: str, name: str, address: str) -> dict[str, object]:
    """Return an instance's breaker as a replica shows it; without a record: closed."""
    reply = ask(url, f"/breakers?service={name}&state=all")
    assert reply.status == 200, reply.body
    shown = reply["breakers"]
    assert isinstance(shown, list)
    of_it = [b for b in shown if f"{b['host']}:{b['port']}" == address]
    found: dict[str, object] = of_it[0] if of_it else {"state": "closed"}
    return found


def wait_breaker(
    urls: Iterable[str],
    name: str,
    address: str,
    holds: Callable[[dict[str, object]], bool],
    what: str,
) -> None:
    """Wait until each replica shows a breaker of which this holds."""

    def shows(url: str) -> bool:
        return holds(breaker(url, name, address))

    for url in urls:
        wait_until(partial(shows, url), f"{what} at {url}")


def wait_state(urls: Iterable[str], name: str, address: str, state: str) -> None:
    """Wait until each replica shows a breaker in this state."""
    wait_breaker(urls, name, address, lambda b: b["state"] == state, state)


def transitions(url: str, name: str, address: str) -> list[tuple[str, str, str]]:
    """Return (from, to, cause) of what an instance's breaker did, oldest first."""
    return [
        (
            str(line["from"]).removeprefix(BREAKER),
            str(line["to"]).removeprefix(BREAKER),
            str(line["cause"]),
        )
        for line in history(url, name)
        if f"{line['host']}:{line['port']}" == address
        and str(line["to"]).startswith(BREAKER)
    ]


def states(url: str, name: str, address: str) -> list[str]:
    """Return the states that an instance's breaker went to, the first one first."""
    return [after for _, after, _ in transitions(url, name, address)]


def picks(url: str, wanted: list[dict[str, object]]) -> list[dict[str, object]]:
    """Have a replica make many picks at one moment; return what each came to."""
    reply = ask(url, "/route", method="POST", body={"picks": wanted})
    assert reply.status == 200, reply.body
    made = reply["picks"]
    assert isinstance(made, list)
    return made


def picked(url: str, name: str, count: int = 40) -> Counter[str]:
    """Return how often each address is picked of so many plain picks, trials apart."""
    made = picks(url, [{"service": name}] * count)
    found: Counter[str] = Counter()
    for one in made:
        instance = one["instance"]
        assert isinstance(instance, dict)
        if "trial" not in one:
            found[f"{instance['host']}:{instance['port']}"] += 1
    return found
