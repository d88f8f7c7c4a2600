"""Checks the read replicas.

The findings are only notes, unless no read replica has a feeder.
"""

from collections.abc import Iterator

from registry.commands.asking.all_replicas import ClusterState, connection_to
from registry.commands.diagnose.doctor import condition, security, tokens
from registry.commands.diagnose.doctor.reachability import READER_NOT_ASKED
from registry.diagnosis import read_replicas as rules
from registry.support.wording.enumerations import listed
from registry.wire.advice import ADVICE, finding
from registry.wire.findings import Finding

NOTES = (*rules.CODES, READER_NOT_ASKED, security.READ_KEY)
# These checks judge how a replica serves its clients, so they also apply to read
# replicas.
_AS_FOR_MEMBERS = (
    tokens.lacking_files,
    condition.throttled,
    condition.sidecars,
    security.open_http,
)


def none_fed(state: ClusterState) -> Iterator[Finding]:
    """Report that no read replica has a feeder, which affects all of their clients."""
    unfed = [r.node_id for r in state.readers if r.status and not r.status.feeder]
    named = (one for status in state.all_statuses for one in status.read_replicas)
    if unfed and not any(r.feeder and connection_to(r) is True for r in named):
        text = f"no read replica has a feeder, so the clients of {listed(unfed)} cannot"
        text = f"{text} write, and get old answers or none"
        yield Finding("no_feeder", text, ADVICE[rules.UNFED])


def notes(state: ClusterState) -> Iterator[Finding]:
    """Yield the findings about each read replica.

    If a read replica did not respond, use what another replica reports about it.
    """
    for reader in state.readers:
        name = reader.node_id
        witnesses = (
            status
            for status in state.all_statuses
            if any(one.node_id == name for one in status.read_replicas)
        )
        for one in (reader.status or next(witnesses)).findings:
            if one.node_id == name:
                yield Finding(one.code, one.text, one.advice)
    for check in _AS_FOR_MEMBERS:
        for found in check(ClusterState(state.readers)):
            yield Finding(rules.PROBLEM, f"read replica {found.text}", found.advice)
    if silent := [one for one in state.readers if one.status is None]:
        names = listed([f"{one.node_id} ({one.reason})" for one in silent])
        text = "could not be asked, so their clients were not checked"
        yield finding(READER_NOT_ASKED, f"these read replicas {text}: {names}")
