"""The parts of a replica that stream changes, without a cluster or sockets."""

from types import SimpleNamespace

from bench.fakes.catalog import AgreedMachine
from bench.fakes.clock import LoopClock, stepping_pacer
from bench.fakes.consensus import FakeConsensus
from registry.discovery.reads import Discovery
from registry.discovery.watch import Watch
from registry.protocols.native.stream.catch_up import Feed
from registry.state.catalog.commands import Key


class WatchedCatalog:
    """A catalog and the feed of its changes. Create it on the running loop."""

    def __init__(self, machine: AgreedMachine, max_remembered: int = 1_000) -> None:
        self.consensus = FakeConsensus(machine, LoopClock())
        self.discovery = Discovery(consensus=self.consensus, machine=machine)
        self.watch = Watch(machine, self.consensus, LoopClock(), max_remembered)
        context = SimpleNamespace(
            clock=LoopClock(),
            pacer=stepping_pacer(),
            catalog=machine.catalog,
            view=self.consensus.view,
        )
        # When instances became available, for their slow start.
        self.since_s: dict[Key, float] = {}
        self.feed = Feed(context, self.watch, self.discovery, since_s=self.since_s.get)
