"""Records a sample of the cases, with what the prober of 0.4.0 made of them.

The file holds the cases themselves, so it stays valid when `cases.py` changes.
"""

import lzma
import re
import tempfile
from pathlib import Path

import msgspec

from bench.launchers.other_version import unpack
from bench.launchers.releases import RELEASES
from tests.programs.probes.cases import Case, Outcome, listed_cases
from tests.programs.probes.judge import play

# The last release that probed with aiohttp.
COMMIT = RELEASES["0.4.0"]
FILE = Path(__file__).with_name("probes-0.4.0.msgpack.xz")
_WANTED = (
    "answer 200 .* plain closed|answer 503 (c|ty|te).* by lines|headers .* named 1"
    "|to .*(localhost|127.0.0.[19]|/web.test):.* alias"
)


def recorded():
    """Return pairs of a case and its outcomes."""
    data = lzma.decompress(FILE.read_bytes())
    return msgspec.msgpack.decode(data, type=list[tuple[Case, list[Outcome]]])


def _sample(pairs):
    """Take each odd answer and header once, each cause once, and a few of the rest."""
    seen = set()
    for number, (case, outcomes) in enumerate(pairs):
        causes = {outcome.result["cause"] for outcome in outcomes}
        is_wanted = re.fullmatch(_WANTED, case.name)
        if is_wanted or causes - seen or number % 41 == 0:
            seen |= causes
            yield case, outcomes


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder, FILE.open("xb") as file:
        unpack(COMMIT, tree := Path(folder, "release"))
        cases = listed_cases()
        sample = list(_sample(zip(cases, play(cases, tree), strict=True)))
        file.write(lzma.compress(msgspec.msgpack.encode(sample)))
