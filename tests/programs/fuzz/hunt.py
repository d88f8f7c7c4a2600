"""``python -m tests.programs.fuzz.hunt``: new changes of all samples, for some minutes.

What is found is written to ``found/``, where `make test` reads it again.
"""

import argparse
import hashlib
import itertools
import secrets
import sys
import time
import traceback
from pathlib import Path
from random import Random

from registry.telemetry import logs
from tests.programs.fuzz.mutations import mutated
from tests.programs.fuzz.targets import NAMES, Target, targets

# Cases, each in a file that is named after its target.
FOUND = Path(__file__).parent / "found"
AT_A_TIME = 100


def case(target: Target, seed: str) -> bytes:
    """Return the bytes of a seed: always the same ones."""
    return mutated(Random(seed), target.samples)


def main(arguments: list[str]) -> int:
    """Hunt; 1 if there was anything."""
    parser = argparse.ArgumentParser(prog="python -m tests.programs.fuzz.hunt")
    parser.add_argument("--minutes", type=float, default=5.0)
    parser.add_argument("--seed", default=secrets.token_hex(4), help="of a hunt")
    parser.add_argument("--only", choices=NAMES, action="append", help="targets")
    asked = parser.parse_args(arguments)
    ends_s = time.monotonic() + asked.minutes * 60
    found: dict[str, Path] = {}
    tried = 0
    print(f"seed {asked.seed}")
    # What the server logs of a defect says more than its answer.
    logs.configure(level="error", stream=sys.stderr)
    with targets() as known:
        for number in itertools.count():
            for name in asked.only or NAMES:
                for place in range(AT_A_TIME):
                    data = case(known[name], f"{asked.seed} {number} {place}")
                    where = _broken(known[name], data)
                    tried += 1
                    if where and where not in found:
                        found[where] = _kept(name, data)
                        print(f"{name}: {where}, kept as {found[where]}")
            if time.monotonic() >= ends_s:
                break
    print(f"{tried} changes tried, {len(found)} found")
    return 1 if found else 0


def _broken(target: Target, data: bytes) -> str:
    """Return where and how reading failed; empty: it did not."""
    try:
        target.take(data)
    except Exception as error:
        *_, last = traceback.extract_tb(error.__traceback__)
        return f"{type(error).__name__} at {last.filename}:{last.lineno}"
    return ""


def _kept(name: str, data: bytes) -> Path:
    FOUND.mkdir(exist_ok=True)
    path = FOUND / f"{name}-{hashlib.sha256(data).hexdigest()[:12]}"
    path.write_bytes(data)
    return path


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
