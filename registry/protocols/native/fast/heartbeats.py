"""The fast path of heartbeats: those that share a Renew are answered together."""

from registry.catalog.outcomes import Code
from registry.model import ServiceId
from registry.ports import Clock
from registry.protocols.native.fast.write_answers import Caller, WriteAnswers
from registry.services.registration import Registrar, Renewal


class FastHeartbeats:
    """A heartbeat takes effect even if its client has gone: the service was alive."""

    def __init__(
        self,
        registrar: Registrar,
        answers: WriteAnswers,
        clock: Clock,
        *,
        request_deadline_s: float,
    ) -> None:
        self._registrar = registrar
        self._answers = answers
        self._now_s = clock.now_s
        self._request_deadline_s = request_deadline_s
        self._waiting: dict[Renewal, list[tuple[Caller, ServiceId]]] = {}

    def begin(self, service_id: ServiceId, caller: Caller) -> None:
        """Begin a heartbeat. The caller gets its answer in a later turn."""
        now_s = self._now_s()
        deadline_s = now_s + self._request_deadline_s
        renewal = self._registrar.renew(service_id, deadline_s=deadline_s)
        waiting = self._waiting.get(renewal)
        if waiting is None:
            waiting = self._waiting[renewal] = []
            renewal.add_done_callback(self._answer)
        _ = caller.peername  # It is remembered, for a refusal after the client left.
        waiting.append((caller, service_id))
        if now_s >= self._answers.time_at_s:
            began_s = self._answers.begin_timing(now_s)
            renewal.add_done_callback(lambda _: self._answers.end_timing(began_s))

    def abandon(self) -> None:
        """Answer none of those under way. They may still take effect."""
        self._waiting.clear()

    def _answer(self, renewal: Renewal) -> None:
        waiting = self._waiting.pop(renewal, [])
        if renewal.cancelled():
            for caller, _ in waiting:
                caller.answer_write(None)
            return
        if renewal.exception() is None:
            index, codes = renewal.result()
            if set(codes.values()) == {Code.OK}:  # nearly always
                self._answers.done(waiting, index)
                return
        for caller, service_id in waiting:
            try:
                index = self._registrar.renewed(service_id, renewal)
            except Exception as error:
                subject = {"service_id": service_id}
                self._answers.refuse(caller, caller.peername, error, subject)
            else:
                self._answers.done([(caller, service_id)], index)
