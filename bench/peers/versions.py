"""Other versions of this project as peers: `--peer NAME=COMMIT` or `NAME=FOLDER`."""

from collections.abc import Mapping
from pathlib import Path

from bench.launchers.other_version import NoSuchVersion, compile_packages, unpack
from bench.launchers.replica import TOP
from bench.peers.peer import NotHere
from bench.peers.table import PEERS, extra

# Beside the version with this name, writes and instances may cost at most 5 % more.
LAST = "last"
LAST_LIMITS = (1.0, 1.05)
# The speed gate adds up the losses since this release.
BASELINE = "0.3.0"


def among(named: Mapping[str, str]) -> dict[str, str]:
    """Return the peers that are versions: all unknown names without an address."""
    return {name: named[name] for name in extra(named) if ":" not in named[name]}


def prepare(named: Mapping[str, str], folder: Path) -> dict[str, Path]:
    """Return a folder with compiled code for each version; commits go into ``folder``.

    Raises:
        NotHere: One of them is neither a commit nor a folder of this project.
    """
    trees = {}
    for number, (name, given) in enumerate(among(named).items()):
        tree = Path(given).expanduser()
        if tree.is_file():
            known = ", ".join(PEERS)
            raise NotHere(f"{name} is no known peer, so it takes no program: {known}")
        try:
            if not tree.is_dir():
                tree = folder / str(number)
                unpack(given, tree)
            compile_packages(tree)
        except NoSuchVersion as error:
            raise NotHere(f"{name}: {error}") from error
        trees[name] = tree
    if trees:
        compile_packages(TOP)
    return trees
