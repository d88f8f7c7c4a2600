"""Carries out one write of a Eureka client by calling our own use cases.

This replica may be behind the leader. It therefore catches up before it responds with
404 or deregisters anything. A registration is written only if the registration that it
replaces has not changed meanwhile (compare-and-set). A lookup finds only the services
that the client's token may register.

A client sends a timestamp from its own clock with each change (``lastDirtyTimestamp``).
Netflix's server always ignores a change whose timestamp is older than the stored one,
so an instance whose clock has jumped back can no longer change. We ignore such a change
only within ``LATE_WITHIN_S`` of the last registration, when it is probably a delayed
request. After that time we accept it, and a heartbeat whose timestamp differs from the
stored one makes the client register again.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace

from msgspec import structs

from registry.discovery.reads import as_text
from registry.errors import RegistrationChanged, UnknownCheck, UnknownServiceId
from registry.health.leases.batch_delay import Sender
from registry.http.warnings import Warn
from registry.model import (
    COPY_MARK,
    CheckFinding,
    CheckState,
    Registration,
    RegistrationRequest,
    ServiceId,
)
from registry.protocols.eureka import stored
from registry.protocols.eureka.stored import EurekaStatus, Original
from registry.protocols.eureka.writing.instances import (
    SentInstance,
    has_springs_id,
    springs_id,
)
from registry.protocols.eureka.writing.translation import (
    EXCLUSIVE_KEY,
    request_of,
    status_checks,
    with_urls_of,
)
from registry.protocols.frontend import Context
from registry.protocols.hidden_values import formers_of
from registry.protocols.plain_errors import shown
from registry.protocols.scope import annotations_for
from registry.protocols.writes import BaseWriter, Permissions, repeated
from registry.state.catalog.causes.cause_kinds import CauseKind, kind_of
from registry.state.catalog.indexes import stands_for
from registry.state.catalog.instances.named_checks import awaits_report
from registry.state.catalog.records import key_of
from registry.state.catalog.views import Catalog
from registry.support.names.remote_names import is_remote
from registry.wire.fields import invalid

# Each change that a client sends has a timestamp, `lastDirtyTimestamp`. If that is
# older than the stored timestamp, the request may have been delayed on its way. We
# assume so for this long after the last registration. Such a request only renews the
# lease, and does not overwrite the newer data.
LATE_WITHIN_S = 30.0
# A module-level alias, because looking up an enum member is slow.
_UP = EurekaStatus.UP


def unchanged(catalog: Catalog, wanted: str, dirty_ms: int) -> Registration | None:
    """Return an instance's registration if it is UP and has the timestamp ``dirty_ms``.

    Otherwise return None. Nearly every heartbeat is for such an instance, and can then
    be handled without creating a ``Writer``.
    """
    lease = catalog.lease(wanted)
    if lease is None or lease.expired or catalog.substitutes(wanted):
        return None
    found = lease.registration
    original = stored.original_of(found)
    if original is None or original.last_dirty_ms != dirty_ms or stands_for(found):
        return None
    is_interrupted = found.checks and any(one.is_reported for one in found.checks)
    return found if original.status is _UP and not is_interrupted else None


class Writer(BaseWriter):
    """Carries out one request about one instance."""

    def __init__(
        self,
        context: Context,
        app: str,
        instance_id: str,
        permissions: Permissions,
        warn: Warn,
    ) -> None:
        super().__init__(context, permissions, warn)
        self._identity = app.upper(), instance_id
        self.wanted = stored.service_id_of(app, instance_id)
        # Our id for the instance. It is recomputed after each catch-up with the leader,
        # and for each attempt to write.
        self._service_id = self._our_id()

    # Requests from the instance's own client

    async def with_secrets(self, sent: SentInstance) -> SentInstance:
        """Restore the secrets in the URLs of an instance that a client sends back.

        The client read the instance from a list, where the secrets are redacted.
        """
        said = sent.original
        self.permissions.permit(*stored.names_of(said))
        await self.catch_up()
        request = structs.replace(request_of(sent), service_id=self._service_id)
        for former in formers_of(request, self.catalog, self.permissions.covers):
            said = with_urls_of(former, said)
        return replace(sent, original=said)

    async def register(self, sent: SentInstance, request: RegistrationRequest) -> None:
        """Create or replace the registration. ``request`` was built from ``sent``."""
        # Require the permission for all of the instance's names, because callers also
        # find it by its application and its other VIP addresses.
        self.permissions.permit(*stored.names_of(sent.original))
        former = self._predecessor(sent, request)
        if former is not None and (override := self._override(former.service_id)):
            sent = replace(sent, override=override)
        await repeated(lambda: self._try_to_register(sent, request))
        # Look for an old registration again. The write has made this replica catch up,
        # so it may now see a registration that it lacked before.
        if (former := self._predecessor(sent, request)) is not None:
            await self.end_if_there(former)

    def _predecessor(
        self, sent: SentInstance, request: RegistrationRequest
    ) -> Registration | None:
        """Return this instance's old registration from release 0.2.0, if there is one.

        That release stored the instance under the id that is now its alias. The old
        registration must be deregistered. Otherwise, heartbeats to the alias would
        renew it instead of the new registration.
        """
        if not has_springs_id(sent):
            return None
        said = sent.original
        former = self.scope.exact(stored.service_id_of(said.app, said.alias))
        if former is None or not (its := springs_id(said.host_name, former.metadata)):
            return None
        is_same = its == said.instance_id or former.port == request.port
        return former if is_same else None

    async def _try_to_register(
        self, sent: SentInstance, request: RegistrationRequest
    ) -> None:
        holder = self.catalog.holder(self.wanted)
        if holder is not None and holder.name != request.name:
            await self.catch_up()
        self._service_id = self._our_id()
        holder = self.catalog.holder(self._service_id)
        living = self._living()
        if living is not None and self._is_late(sent.original.last_dirty_ms, living):
            await self._acknowledge_late()
            return
        override = self._override(self._service_id) or sent.override
        if sent.override not in (None, override):
            self.warn(f"overriddenStatus is ignored: the override {override} lasts")
        if holder is not None and holder.name != request.name:
            # An id cannot move to another service, so end its old registration first.
            await self.end_if_there(holder)
        if override and not self._override(self._service_id):
            await self._begin_overridden(request, override)
        await self._write(request, sent.original.status, self._generation())

    async def _acknowledge_late(self) -> None:
        try:
            await self._renew()
        except UnknownServiceId as error:
            raise RegistrationChanged("the newer registration has ended") from error
        self.warn(
            "this registration only renewed the lease, as its lastDirtyTimestamp is"
            " older than that of the previous registration"
        )

    async def _begin_overridden(
        self, request: RegistrationRequest, override: EurekaStatus
    ) -> None:
        """Register a new instance that has a status override, without ever listing it.

        The override is stored as a maintenance, which needs an existing registration.
        We first register the instance with a failing check, and then start the
        maintenance.
        """
        probes = [check for check in request.checks if not check.is_reported]
        held = structs.replace(request, checks=(*status_checks(override), *probes))
        await self._write(held, EurekaStatus.STARTING, self._generation())
        try:
            await self._set_maintenance(self._service_id, request.name, override)
        except UnknownServiceId as error:
            raise RegistrationChanged("another request ended the instance") from error

    async def renew(
        self, last_dirty_ms: int, sender: Sender, *, says_down: bool
    ) -> None:
        """Handle a heartbeat by renewing the instance's lease.

        Raises UnknownServiceId (a 404) if the client must register again.

        The instance's registration may have ended because another service registered at
        the same address. In that case, the heartbeat brings the old registration back.
        We avoid a 404 here, because the client would then register again, and that
        would end the other service's registration.
        """
        replaced = None
        if self._living() is None:
            await self.catch_up()
            replaced = self._replaced()
            if self._living() is None and replaced is None:
                self._refuse_if_foreign()
                raise self._unknown()
        try:
            await self.registrar.heartbeat(
                self._service_id,
                deadline_s=self.deadline_s,
                sender=sender,
                is_routine=lambda: self._is_current(last_dirty_ms, says_down),
            )
        except UnknownServiceId as error:
            raise self._unknown() from error
        if replaced is not None and (original := stored.original_of(replaced)):
            await self._report(original.status, replaced.name)
        self.confirm(last_dirty_ms, sender, says_down=says_down)

    def confirm(self, last_dirty_ms: int, sender: Sender, *, says_down: bool) -> None:
        """After a renewal, raise UnknownServiceId if the client must register."""
        # There is no need to catch up with the leader before reading the catalog. This
        # replica has just applied the renewal, so it has also applied all earlier
        # writes.
        if not self._is_current(last_dirty_ms, says_down):
            if sender.waited_s and self._living() is None:
                # The instance was deregistered while this heartbeat waited. Respond
                # with success, because a 404 would make the client register again.
                return
            raise UnknownServiceId(
                "the registry has another version of this instance: register again"
            )

    def _is_current(self, dirty_ms: int, says_down: bool) -> bool:
        living = self._living()
        if living is None or (original := stored.original_of(living)) is None:
            return False
        if dirty_ms < original.last_dirty_ms and self._is_late(dirty_ms, living):
            return True
        if dirty_ms and original.last_dirty_ms not in (0, dirty_ms):
            return False
        if says_down and original.status is EurekaStatus.UP:
            # After py-eureka-client sets an override, it sends the override's status in
            # its heartbeats. The client need not register again because of that.
            return self._override(living.service_id) is not None
        if not living.checks:
            return original.status is EurekaStatus.UP
        # Registering takes several Raft commands and may have been interrupted, so
        # check that the status was stored completely.
        reported = tuple(check for check in living.checks if check.is_reported)
        return reported == status_checks(original.status) and not self._unreported(
            original.status
        )

    def _is_late(self, dirty_ms: int, living: Registration) -> bool:
        # Use `abs`, because the registration time may come from a replica whose clock
        # is ahead.
        age_ms = abs(self.context.clock.wall_ms() - living.registered_at_ms)
        if not dirty_ms or age_ms >= LATE_WITHIN_S * 1000:
            return False
        original = stored.original_of(living)
        return original is not None and dirty_ms < original.last_dirty_ms

    # Requests from any client with the permission to register

    async def cancel(self) -> None:
        """End the registration, even if another API has made it."""
        await self.catch_up()
        found = self._found(self.catalog.holder)
        try:
            await self.end(found)
        except UnknownServiceId as error:
            raise self._unknown() from error

    async def set_override(self, status: EurekaStatus) -> None:
        """Set a status override, or end the override if ``status`` is UP.

        UP also replaces the status that the client registered.
        """
        await self.catch_up()
        if status is EurekaStatus.UP:
            await self._end_override(status)
        else:
            found = self._found()
            await self._set_maintenance(found.service_id, found.name, status)
        await self._count_as_heartbeat()

    async def remove_override(self, status: EurekaStatus | None) -> None:
        """End the status override, if there is one.

        If an override ends and ``status`` is given, ``status`` replaces the status that
        the client registered.
        """
        await self.catch_up()
        if self._override(self._found().service_id) is not None:
            await self._end_override(status)
        await self._count_as_heartbeat()

    async def _end_override(self, status: EurekaStatus | None) -> None:
        found = self._found()
        is_eurekas = stored.original_of(found) is not None
        if status is not None and (is_eurekas or status is not EurekaStatus.UP):
            await self._change("value", lambda sent: _with_status(sent, status))
        if self._override(found.service_id) is not None:
            await self._set_maintenance(found.service_id, found.name, None)
        drain = self.catalog.drains.get(key_of(found))
        if drain or self.catalog.maintenance(found.service_id):
            self.warn("the instance stays drained: `registry undrain` ends the drain")

    async def add_metadata(self, pairs: Mapping[str, str]) -> None:
        """Set some keys of the metadata, until the client registers again."""
        await self.catch_up()
        await self._change(
            "metadata", lambda sent: replace(sent, metadata={**sent.metadata, **pairs})
        )
        await self._count_as_heartbeat()

    async def _count_as_heartbeat(self) -> None:
        """As in Eureka, a write to the status or the metadata renews the lease."""
        living = self._living()
        # Do not renew a copy made by `registry import`: the import would conclude that
        # the service's own client has switched to this registry.
        if living and self._is_meant(living) and COPY_MARK not in living.metadata:
            with suppress(UnknownServiceId):
                await self._renew()

    async def _change(
        self, field: str, change: Callable[[SentInstance], SentInstance]
    ) -> None:
        async def attempt() -> None:
            before = self._found()
            self._service_id = before.service_id
            original = stored.original_of(before)
            if original is None:
                rule = "cannot be set here: another API has registered this instance"
                raise invalid(field, rule)
            # Only the instance's own client may revive an expired lease.
            if self._living() is None:
                raise self._unknown()
            sent = _as_sent(before, original)
            if (changed := change(sent)) != sent:
                status = changed.original.status
                request = request_of(changed, self.warn)
                await self._write(request, status, before.generation, is_change=True)

        await repeated(attempt)

    # Lookups

    def _found(
        self, look_up: Callable[[str], Registration | None] | None = None
    ) -> Registration:
        """Return the registration for the request's application and instance id.

        That is the registration that Eureka's lists show under these names. Raises
        UnknownServiceId or NotPermitted if there is none that the client may change.
        """
        for service_id in (self._our_id(), self._identity[1]):
            found = (look_up or self.catalog.registration)(service_id)
            if found and self._is_meant(found) and self.scope.covers(found.name):
                return found
        self._refuse_if_foreign()
        raise self._unknown()

    def _our_id(self) -> ServiceId:
        """Return the id that the instance has in the catalog, or would get."""
        holders = self.scope.holders(self.wanted)
        if len(holders) > 1 and (meant := next(filter(self._is_meant, holders), None)):
            return meant.service_id
        return holders[0].service_id if holders else self.scope.id_for(self.wanted)

    def _is_meant(self, registration: Registration) -> bool:
        is_ours = not registration.datacenter
        return is_ours and stored.identity_of(registration) == self._identity

    def _refuse_if_foreign(self) -> None:
        """Raise NotPermitted if the instance exists, but is not the client's to change.

        Call this after a lookup among the client's own services has failed, to choose
        between 403 and 404. The client gets 403 only if its token may not register the
        instance's application. A client that has this permission must get a 404, so
        that it registers again.
        """
        app, instance_id = self._identity
        holders = map(self.catalog.holder, (self.wanted, instance_id))
        if any(map(self._is_meant, filter(None, holders))):
            self.permissions.permit(stored.service_name_of(app))

    def _living(self) -> Registration | None:
        lease = self.catalog.lease(self._service_id)
        if lease is None or lease.expired:
            return None
        found = lease.registration
        return found if self.scope.covers(found.name) else None

    def _replaced(self) -> Registration | None:
        """Return the instance's registration if another service has displaced it.

        A registration is displaced (ended) when another service registers at its
        address. For some time, a heartbeat can still bring it back. Return None if that
        is no longer possible, or if the registration was not displaced.
        """
        gone = self.catalog.tombstones.get(self._service_id)
        if gone is None or kind_of(gone.cause) is not CauseKind.REPLACED:
            return None
        holder = self.catalog.holder(self._service_id)
        return holder if holder and self.scope.covers(holder.name) else None

    def _generation(self) -> int:
        before = self.catalog.registration(self._service_id)
        return 0 if before is None else before.generation

    def _override(self, service_id: str) -> EurekaStatus | None:
        return stored.override_of(self.catalog.maintenance(service_id))

    def _unreported(self, status: EurekaStatus) -> str:
        """Return the id of the status check if we still have to mark it as failed.

        An instance whose client sends a status such as DOWN gets an extra check (see
        ``status_checks``). A separate command then marks that check as failed. Return
        "" if that has already happened, or if ``status`` does not need it.
        """
        if status in (EurekaStatus.UP, EurekaStatus.STARTING):
            return ""
        (check,) = status_checks(status)
        results = self.catalog.results.of(self._service_id)
        waits = any(r.check_id == check.id and awaits_report(r) for r in results)
        return check.id if waits else ""

    def _unknown(self) -> UnknownServiceId:
        app, instance_id = map(shown, self._identity)
        detail = f"the application {app} has no instance {instance_id}"
        if is_remote(self._identity[1]):
            detail += " here, and only a link changes those of another datacenter"
        return UnknownServiceId(detail)

    async def catch_up(self) -> None:
        await super().catch_up()
        self._service_id = self._our_id()

    # Commands

    async def _write(
        self,
        request: RegistrationRequest,
        status: EurekaStatus,
        expected: int,
        *,
        is_change: bool = False,
    ) -> None:
        service_id = self._service_id
        pairs = request.annotations + annotations_for(self.wanted, service_id)
        await self.store(
            structs.replace(
                request, service_id=service_id, annotations=pairs, expected=expected
            ),
            is_change=is_change,
        )
        if request.shares_address and not self.catalog.rules.address_sharing:
            self.warn(
                f"metadata.{EXCLUSIVE_KEY} counts only for registrations after"
                " `registry upgrade finalize`"
            )
        await self._report(status, request.name)

    async def _report(self, status: EurekaStatus, name: str) -> None:
        if check_id := self._unreported(status):
            # A later request may have replaced or ended the registration.
            with suppress(UnknownCheck, UnknownServiceId):
                await self.registrar.report_check(
                    self._service_id,
                    CheckFinding(check_id, CheckState.FAILING),
                    name=name,
                    deadline_s=self.deadline_s,
                )

    async def _renew(self) -> None:
        await self.registrar.heartbeat(self._service_id, deadline_s=self.deadline_s)

    async def _set_maintenance(
        self, service_id: ServiceId, name: str, override: EurekaStatus | None
    ) -> None:
        await self.registrar.set_maintenance(
            service_id,
            is_on=override is not None,
            reason=stored.OVERRIDE_REASON + override if override else "",
            name=name,
            deadline_s=self.deadline_s,
        )


def _as_sent(registration: Registration, original: Original) -> SentInstance:
    metadata = {key: as_text(value) for key, value in registration.metadata.items()}
    metadata |= original.more_metadata
    return SentInstance(original, metadata, registration.ttl_seconds)


def _with_status(sent: SentInstance, status: EurekaStatus) -> SentInstance:
    return replace(sent, original=structs.replace(sent.original, status=status))
