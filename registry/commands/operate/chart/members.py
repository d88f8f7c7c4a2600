"""Matches the members to a Helm release's pods, before the StatefulSet changes.

Helm and Argo CD run post-upgrade hooks only when all pods are ready, and a pod becomes
ready only as a member. So new members are added before their pods exist. They do not
count toward the majority until they have caught up. Members that are to leave are also
removed before the StatefulSet changes, because the StatefulSet deletes their pods
immediately, at the same time as it restarts another pod.

The `registry member` commands run inside a replica's pod, because a cluster without
tokens accepts a change of its members only from a replica's own machine.
"""

import re
from collections.abc import Sequence

from registry.commands.asking.all_replicas import connection_to
from registry.commands.asking.answer import JsonAnswer
from registry.commands.failures import CommandFailed
from registry.commands.operate.chart.survey import Survey
from registry.commands.printing.output import say
from registry.support.kubernetes.api import ApiFailed
from registry.support.kubernetes.pod import Pod
from registry.support.kubernetes.pods import Pods
from registry.wire.chart import Change
from registry.wire.cluster import Cluster

CONTAINER = "service-registry"


def set_members(change: Change, found: Survey, own: Pod) -> None:
    """Add and remove members until they match the pods.

    Raises ApiFailed or CommandFailed. It is safe to run this again after either error.
    """
    pods = Pods(own)
    if (cluster := _cluster(change, found, pods)) is None:
        return
    members = [one.node_id for one in cluster.members]
    # Keep the members that are not pods of this Helm release, such as a replica that
    # still runs on its own machine during a migration.
    others = [one for one in members if not re.fullmatch(rf"{change.name}-\d+", one)]
    wanted = [*change.pod_names, *others]
    if {*members} == {*wanted}:
        return
    voters = [one for one in cluster.members if one.votes]
    running = [one.node_id for one in voters if connection_to(one) is True]
    # Once a replica is removed from the members, it refuses writes. But the Kubernetes
    # Service would still send clients to it. So first delete the replica's pod, and
    # then remove the member. (The StatefulSet creates the pod again, but the new pod
    # will not become ready.)
    #
    # This order is safe only if all the voters that stay are running. Otherwise the
    # leaving replica's vote may be needed for a majority, so we do not delete its pod
    # first.
    may_stop = all(one.node_id in running for one in voters if one.node_id in wanted)
    leaving = [name for name in running if name not in wanted and may_stop]
    _set(pods, cluster.node_id, [*wanted, *leaving])
    while leaving:
        pods.delete(leaving.pop())
        _set(pods, cluster.node_id, [*wanted, *leaving])


def _cluster(change: Change, found: Survey, pods: Pods) -> Cluster | None:
    """Get the cluster's status from a pod that will remain after the change.

    Only the status of a replica that has caught up counts. If none of these pods has
    such a replica, return None. But raise CommandFailed instead if some pod is ready
    and the number of pods would change.
    """
    hearing = {f"{change.name}-{pod.number}" for pod in found.ready if pod.hears_leader}
    reason = "no replica has caught up"
    for name in sorted(change.pod_names, key=lambda name: name not in hearing):
        try:
            said = pods.run(
                name, CONTAINER, "registry", "member", "list", "--output=json"
            )
        except ApiFailed as error:
            reason = str(error)
            continue
        if (cluster := JsonAnswer.of(200, said.encode()).read(Cluster)).caught_up:
            return cluster
    if found.ready and found.total != change.pods:
        raise CommandFailed(f"the members cannot be changed: {reason}")
    say(f"the members were not checked: {reason}")
    return None


def _set(pods: Pods, inside: str, members: Sequence[str]) -> None:
    command = ("registry", "member", "set", *members, "--remove", "--wait=0")
    try:
        say(*pods.run(inside, CONTAINER, *command).splitlines())
    except ApiFailed as error:
        if "No such command" in str(error):
            text = "the replicas are too old: upgrade them before you change `replicas`"
            raise CommandFailed(text) from None
        raise
