"""Moves the clients from the members to the read replicas, without downtime.

With read replicas, the clients' Services select the pods that have the label SERVES.
Helm changes the Services before any read replica is ready. So the pre-upgrade job adds
that label to the members' running pods, and the post-upgrade job removes it once the
read replicas are ready. If they never become ready, the members keep serving.

The StatefulSet's template never has the label, so no member restarts because of it.
"""

import time

from registry.commands.failures import CommandFailed
from registry.commands.operate.chart.checks import PAUSE_S, override
from registry.commands.operate.chart.survey import Survey
from registry.commands.printing.output import say
from registry.support.kubernetes.api import Api
from registry.support.kubernetes.pod import Pod
from registry.wire.chart import Change, Workload

SERVES = "service-registry/serves-clients"
# How long to wait for the read replicas to become ready. It is shorter than Helm's
# timeout of five minutes, so that Helm shows our error message.
READY_WITHIN_S = 240.0


def check_read_replicas(change: Change, found: Survey, own: Pod) -> None:
    """Refuse an upgrade that both adds read replicas and restarts the members.

    Until the read replicas are ready, clients reach the members through the label
    SERVES on the members' pods. A restarted member gets a new pod, which lacks that
    label. So if the read replicas then failed to start, no pod would serve the clients.
    """
    if change.is_forced or not found.is_replaced:
        return
    ready = _available(change, own)
    # Refuse if the members serve the clients now. That is the case if there are no read
    # replicas yet, or if none is ready and the members have the label. If no pod at all
    # serves the clients, allow the upgrade: it can do no harm, and it may be the fix.
    if ready is None or (ready == 0 and _is_labelled(change, own)):
        raise CommandFailed(
            "this upgrade would add read replicas while it restarts the other replicas,"
            " so nothing was changed. First upgrade without `readReplicas`, and then"
            f" with it.\n  {override(change)}, although requests may fail meanwhile"
        )


def let_members_serve(change: Change, own: Pod) -> None:
    """Give the members' pods the label SERVES, so that they serve clients.

    This does nothing if read replicas serve the clients now, and will also do so after
    the change.

    The label is added even if the change removes the read replicas. That prepares for a
    `helm rollback`, which would make the Kubernetes Services select pods by this label
    again. A rollback runs no job, so nothing could add the label at that point.
    """
    if not (change.read_replicas and _available(change, own)):
        _label(change, own, "true")


def hand_over(change: Change, own: Pod) -> None:
    """Remove the members from the Kubernetes Services once read replicas are ready."""
    if not _is_labelled(change, own):
        return
    ends_s = time.monotonic() + READY_WITHIN_S
    while (ready := _available(change, own) or 0) < (change.read_replicas or 0):
        if time.monotonic() >= ends_s:
            raise CommandFailed(
                f"only {ready} of {change.read_replicas} read replicas are ready, so"
                " the other replicas go on serving clients. Look at the pods of the"
                f" Deployment {change.name}-read, and upgrade again"
            )
        time.sleep(PAUSE_S)
    _label(change, own, None)
    say("new connections now reach only the read replicas")


def _available(change: Change, own: Pod) -> int | None:
    """Return how many read replicas are ready; None if there is no Deployment."""
    path = f"deployments/{change.name}-read"
    found = Api(own, "apis/apps/v1").ask("GET", path, Workload)
    return None if found is None else found.status.available_replicas


def _is_labelled(change: Change, own: Pod) -> bool:
    pods = (Api(own).ask("GET", f"pods/{name}", Workload) for name in change.pod_names)
    return any(pod and SERVES in pod.metadata.labels for pod in pods)


def _label(change: Change, own: Pod, value: str | None) -> None:
    patch = {"metadata": {"labels": {SERVES: value}}}
    for name in change.pod_names:
        Api(own).ask("PATCH", f"pods/{name}", Workload, patch)
