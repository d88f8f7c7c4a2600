"""The record of public names, `surface.json`, and the rules for changing it.

    python -m tests.surface.record

adds the names that are new, and says what no longer agrees. It changes and removes
nothing: users rely on each line. Where a change is meant, edit the file by hand, and
say in the commit what users must do.
"""

import argparse
import json
import sys
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.launchers.http import ask
from tests.surface.client_names import client_names
from tests.surface.command_names import command_names, setting_names
from tests.surface.consul_names import consul_names
from tests.surface.dns_names import dns_names
from tests.surface.eureka_names import eureka_names
from tests.surface.event_names import event_names
from tests.surface.http_names import error_names, http_names, metric_names
from tests.surface.key_names import names_with_keys, names_without_keys
from tests.surface.names import ONE_OF, REQUIRED, Names
from tests.surface.protocol_names import protocol_names
from tests.surface.replica import Replica, running_replica, sample_services
from tests.surface.xds_names import xds_names

RECORD = Path(__file__).parent / "surface.json"
Surface = dict[str, Names]


def recorded() -> Surface:
    """Return the names that were promised."""
    names: Surface = json.loads(RECORD.read_text())
    return names


def current(replica: Replica) -> Surface:
    """Return the names of the present version, by a running replica of it.

    They are read from what users see, so the code behind them may move.
    """
    document = ask(replica.url, "/openapi.json").json
    with sample_services(replica.url):
        answers = {
            "consul answers": consul_names(replica.url)
            | names_without_keys(replica.guarded_url)
            | names_with_keys(replica.url),
            "dns answers": dns_names(replica.dns_port),
            "eureka answers": eureka_names(replica.url),
            "events": event_names(replica.url),
            "xds answers": xds_names(replica),
        }
    return {
        "client": client_names(),
        "commands": command_names(),
        "errors": error_names(document),
        "http": http_names(document),
        "metrics": metric_names(),
        "settings": setting_names(),
        **protocol_names(),
        **answers,
    }


def broken(promised: Names, present: Names) -> Iterator[str]:
    """Yield what would break somebody's program, script or configuration."""
    for name, value in promised.items():
        if name not in present:
            yield f"{name}: is gone; was: {value}"
        elif not _holds(value, present[name]):
            yield f"{name}: is now: {present[name]}; was: {value}"
    for name in present.keys() - promised.keys():
        if REQUIRED in present[name] and _owner(name) in promised:
            yield f"{name}: is new and required, so earlier callers fail"


def _holds(promised: str, present: str) -> bool:
    """Tell whether nothing changed, or callers only have more choices."""
    if promised.replace(REQUIRED, "") == present:
        return True
    values, *notes = promised.split("; ")
    now, *notes_now = present.split("; ")
    if not values.startswith(ONE_OF) or not now.startswith(ONE_OF):
        return promised == present
    former = set(values.removeprefix(ONE_OF).split("|"))
    return notes == notes_now and former <= set(now.removeprefix(ONE_OF).split("|"))


def _owner(name: str) -> str:
    """Return the command, function or object that a parameter or field belongs to."""
    return name[: max(name.rfind(" "), name.rfind("."))]


def _merged(promised: Names, present: Names) -> Names:
    """Add what is new, values of a choice included; keep what no longer agrees."""
    kept = {
        name: value
        for name, value in promised.items()
        if not _holds(value, present.get(name, ""))
    }
    return dict(sorted({**present, **kept}.items()))


def main() -> int:
    """Add the new names; return 1 if promised ones no longer agree."""
    with TemporaryDirectory() as folder, running_replica(Path(folder)) as replica:
        present = current(replica)
    promised = recorded() if RECORD.exists() else {}
    failures = [
        line
        for kind, names in promised.items()
        for line in broken(names, present.get(kind, {}))
    ]
    merged = {
        kind: _merged(promised.get(kind, {}), present.get(kind, {}))
        for kind in sorted({**promised, **present})
    }
    RECORD.write_text(json.dumps(merged, indent=1, ensure_ascii=False) + "\n")
    added = sum(map(len, merged.values())) - sum(map(len, promised.values()))
    sys.stdout.write("\n".join([*failures, f"{added} names added", ""]))
    return 1 if failures else 0


if __name__ == "__main__":
    argparse.ArgumentParser(description=main.__doc__).parse_args()
    sys.exit(main())
