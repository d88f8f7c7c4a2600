"""Follows the pods in the slices of one Service: how they start, fail and end.

1. A terminating pod is removed at once, even if another slice still shows it as ready.
2. A pod that vanishes without having terminated stays for a moment: the controller
   needs two writes to move it to another slice.
3. A slice does not say why a pod is not ready. So a new pod counts as starting until it
   is ready, but at most for START_S.
4. A pod has failed if it stops being ready without terminating. If it then terminates
   or vanishes, it is lost. Rules 1 and 2 do not apply to a lost pod: its unhealthy copy
   stays for LINGER_S. If the Service is deleted meanwhile, the copy is deregistered
   normally, not as a crash. The copy ends at once if another pod gets its address.
5. A Job's pod is not ready between its exit and its removal from the slice. So a pod
   that vanishes counts as lost only if it failed at least EXIT_S before it vanished.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from itertools import chain
from math import inf
from typing import NamedTuple

from msgspec import UnsetType

from registry.state.catalog.causes.cause_texts import POD_STARTS
from registry.state.catalog.syncs.syncs import START_S
from registry.sync.kubernetes.objects import Slice

MOVE_S = 0.5
# When a slice is deleted, its pods stay listed for this long. That bridges the second
# that Kubernetes' EndpointSlice controller waits before it replaces a deleted slice.
REPLACE_S = 2.0
# If a pod stops being ready and then vanishes within this time, it does not count as
# lost (rule 5). It may belong to a Job that has finished normally. Such a pod remains
# until its sidecars have stopped, and by default Kubernetes gives them this long.
EXIT_S = 30.0
# When a pod is lost (rule 4), its copy stays registered as unhealthy for this long, and
# then ends as a crash. The wait helps when a namespace is deleted. Kubernetes may then
# end the pods before it deletes the Services, and that must not look like a crash.
LINGER_S = 60.0
NOT_READY = "the pod is not ready"
NEVER_READY = f"{NOT_READY} after {START_S / 60:g} minutes"
DELETED = "the pod failed, and was then evicted or deleted"
VANISHED = "the pod failed, and is gone"
# The maximum number of lost pods that are still remembered after LINGER_S. By then
# their copies should have been removed, but the registry may have been unreachable.
# Remembering the pods lets the sync report their crashes later.
MAX_LOSSES = 1_000


class Pod(NamedTuple):
    name: str
    uid: str
    family: str
    host: str
    zone: str
    # The name, number and application protocol of each port.
    ports: tuple[tuple[str, int, str], ...]
    is_serving: bool
    is_terminating: bool
    # Why the pod is not ready. This is empty in the pods that ``Lives`` returns.
    # ``Joined`` fills it in when it builds the copies, for the pods that become the
    # keys of ``Copies.wanted``.
    problem: str = ""


def pods_in(one: Slice | None) -> Iterator[Pod]:
    """Return the pods of a slice, or nothing if a sync has written the slice."""
    if one is None or one.is_ours:
        return
    ports = tuple((p.name, p.port, p.app_protocol) for p in one.ports or () if p.port)
    for endpoint in one.endpoints or ():
        pod, state = endpoint.target_ref, endpoint.conditions
        if pod and pod.kind == "Pod" and endpoint.addresses:
            yield Pod(
                pod.name,
                pod.uid or pod.name,
                one.address_type,
                endpoint.addresses[0],
                endpoint.zone,
                ports,
                state.is_serving,
                bool(state.terminating),
            )


class Lives:
    """A Service's slices, and the history of its pods as the slices show it."""

    def __init__(self, origin_of: Callable[[Pod], str]) -> None:
        self._origin = origin_of
        self.slices: dict[str, Slice] = {}
        # For each address family and pod uid, the number of slices that contain the
        # pod. When one slice changes, these counts say whether a pod is still in
        # another slice, so we need not search all slices.
        self._counts: dict[str, Counter[str]] = {}
        # Maps each pod that has vanished from the slices to the time at which it is
        # removed from the list.
        self._vanished: dict[Pod, float] = {}
        # Maps the uid of a pod that was never ready to the time until which it counts
        # as starting.
        self._starting: dict[str, float] = {}
        # Maps a failed pod's uid to the time of its failure.
        self._failed: dict[str, float] = {}
        # The lost pods (rule 4) whose unhealthy copies still stay. Maps a pod's host to
        # the pod's last state, and to the time at which its copy is removed.
        self._lingering: dict[str, tuple[Pod, float]] = {}
        # Says how each lost pod ended: DELETED or VANISHED. The key is the pod's
        # origin, the text by which its copy refers to it.
        self.losses: dict[str, str] = {}

    def forget_failures(self) -> None:
        """Forget all failures. Call this when the pods are no longer listed."""
        self._failed, self._lingering, self.losses = {}, {}, {}

    def set_slice(
        self, name: str, new: Slice | None, now_s: float, *, is_listed: bool
    ) -> list[float]:
        """Store a slice's new state. Return the times at which to call ``expire``."""
        pods = list(pods_in(new))
        due_s = self._note_starts(pods, now_s + START_S)
        former = list(pods_in(self.slices.pop(name, None)))
        if new is not None:
            self.slices[name] = new
        self._count(pods, 1)
        self._count(former, -1)
        if not is_listed:
            return due_s
        self._note_failures([*self._vanished, *former], pods, now_s)
        due_s += self._note_losses(former, pods, now_s)
        self._note_successors(pods)
        present = {(pod.uid, pod.family) for pod in pods}
        leaves_s = now_s + (MOVE_S if new else REPLACE_S)
        self._vanished = {
            pod: at_s
            for pod, at_s in (self._vanished | dict.fromkeys(former, leaves_s)).items()
            if (pod.uid, pod.family) not in present
        }
        return [*due_s, leaves_s] if leaves_s in self._vanished.values() else due_s

    def _count(self, pods: list[Pod], change: int) -> None:
        if not pods:
            return
        counts = self._counts.setdefault(pods[0].family, Counter())
        for pod in pods:
            counts[pod.uid] += change
            if not counts[pod.uid]:
                del counts[pod.uid]

    def _absent(self, uids: Iterable[str]) -> set[str]:
        """Return those of ``uids`` whose pods are completely gone.

        Such a pod is in no slice, and is not being kept for a while as a vanished or a
        lost pod.
        """
        absent = set(uids)
        for counts in self._counts.values():
            absent = {uid for uid in absent if uid not in counts}
        if absent:
            absent -= {pod.uid for pod in chain(self._vanished, self._lost())}
        return absent

    def _note_starts(self, pods: list[Pod], until_s: float) -> list[float]:
        unready = []
        for pod in pods:
            if pod.is_serving or pod.is_terminating:
                self._starting.pop(pod.uid, None)
            elif pod.uid not in self._starting:
                unready.append(pod.uid)
        fresh = self._absent(unready)
        self._starting |= dict.fromkeys(fresh, until_s)
        return [until_s] if fresh else []

    def _note_failures(self, before: list[Pod], pods: list[Pod], now_s: float) -> None:
        unready, has_twin = set(), False
        for pod in pods:
            if pod.is_terminating:
                continue
            if pod.is_serving:
                self._failed.pop(pod.uid, None)
            elif pod.uid not in self._failed:
                unready.add(pod.uid)
                has_twin |= self._counts[pod.family][pod.uid] > 1
        known = chain(before, self._pods() if has_twin else ())
        were_ready = {pod.uid for pod in known if pod.is_serving}
        self._failed |= dict.fromkeys(unready & were_ready, now_s)

    def _note_losses(
        self, former: list[Pod], pods: list[Pod], now_s: float
    ) -> list[float]:
        leaves_s, due_s = now_s + LINGER_S, []
        ending = {pod.uid for pod in pods if pod.is_terminating}
        for pod in chain(former, (one for one in self._vanished if one.uid in ending)):
            failed_s = self._failed.get(pod.uid)
            if failed_s is None or pod.is_terminating:
                continue
            is_gone = pod.uid not in self._counts[pod.family]
            if pod.uid in ending or (is_gone and now_s >= failed_s + EXIT_S):
                self._lingering[pod.host], due_s = (pod, leaves_s), [leaves_s]
                how = DELETED if pod.uid in ending else VANISHED
                self._lose(self._origin(pod), how)
        return due_s

    def _note_successors(self, pods: list[Pod]) -> None:
        for pod in pods:
            lost, _ = self._lingering.get(pod.host, (None, 0))
            # Drop the lost pod if another pod has its address now, or if the lost pod
            # turns out to have only moved to this slice.
            if lost and (lost.uid != pod.uid or not pod.is_terminating):
                del self._lingering[pod.host]
            # A StatefulSet's new pod may have the same name and address as the lost
            # pod. Once it is ready, forget the loss.
            if self.losses and pod.is_serving and not pod.is_terminating:
                self.losses.pop(self._origin(pod), None)

    def _lose(self, origin: str, how: str) -> None:
        self.losses.setdefault(origin, how)
        while len(self.losses) > MAX_LOSSES + len(self._lingering):
            del self.losses[next(iter(self.losses))]

    def recall(self, pod: Pod, trouble: str | UnsetType, now_s: float) -> None:
        """Restore a pod's history from the copy that an earlier process has made."""
        if not pod.is_serving and trouble in ("", NOT_READY, NEVER_READY):
            self._starting.pop(pod.uid, None)
            if trouble != NEVER_READY:
                self._failed.setdefault(pod.uid, -inf if trouble else now_s)

    def recall_gone(self, origin: str, trouble: str | UnsetType) -> None:
        """Restore the history of a pod that no longer exists, but still has a copy.

        ``trouble`` is the copy's health problem. If it shows that the pod had failed,
        the pod is recorded as lost, so that its copy ends as a crash.
        """
        if trouble == NOT_READY:
            self._lose(origin, VANISHED)

    def expire(self, now_s: float) -> None:
        """Forget the vanished, lost and starting pods whose time is over."""
        self._starting = {u: at_s for u, at_s in self._starting.items() if at_s > now_s}
        self._vanished = {p: at_s for p, at_s in self._vanished.items() if at_s > now_s}
        self._lingering = {
            h: one for h, one in self._lingering.items() if one[1] > now_s
        }
        for uid in self._absent(self._failed):
            del self._failed[uid]

    def _lost(self) -> Iterator[Pod]:
        return (pod for pod, _ in self._lingering.values())

    def _pods(self) -> Iterator[Pod]:
        return chain(*map(pods_in, self.slices.values()))

    def living(self, family: str) -> list[Pod]:
        """Return the pods of one address family, in order of precedence.

        If two pods share an address, the caller should use the one that comes later.
        """
        pods = sorted(self._pods(), key=lambda pod: (pod.is_serving, pod.name, pod.uid))
        pods = [*self._vanished, *pods]
        ended = {pod.uid for pod in pods if pod.is_terminating}
        pods = [*self._lost(), *(pod for pod in pods if pod.uid not in ended)]
        return [pod for pod in pods if pod.family == family]

    def is_starting(self, pod: Pod) -> bool:
        """True if a pod was never ready, and is still within START_S."""
        return pod.uid in self._starting

    def problem(self, pod: Pod) -> str:
        """Return why a pod is not ready."""
        if self.is_starting(pod):
            return POD_STARTS
        return NOT_READY if pod.uid in self._failed else NEVER_READY
