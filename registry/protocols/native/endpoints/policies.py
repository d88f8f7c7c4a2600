"""Lists, reads, sets, previews and undoes policies.

A client can edit a response and send it back as a request. Besides the policy, a
response has the service's name and the ``position`` (in the Raft log) at which the
policy was set. In a request, ``position`` is a precondition like ``If-Match``, so that
the client does not overwrite a change that it has not seen. Other fields that exist
only in responses are ignored.
"""

from bisect import bisect_right
from collections.abc import Mapping
from functools import partial
from itertools import pairwise

import msgspec
import orjson
from aiohttp import web

from registry.discovery.reads import CONSISTENT
from registry.errors import (
    InvalidField,
    InvalidPolicy,
    MemoryFull,
    NotPermitted,
    PolicyChanged,
    TooManyPolicies,
)
from registry.http.access.grants import Permission, home_of
from registry.http.access.judged import judge_again
from registry.http.access.rules import Rule
from registry.http.answers import (
    INDEX_HEADER,
    age_headers,
    fast_struct_response,
    is_unchanged,
    json_response,
    read_headers,
)
from registry.http.connections.request_queue import Priority
from registry.http.guard import judged_grant, may, permit, seen_by, user_of
from registry.http.reading.json_body import Fields, json_object
from registry.http.warnings import warn
from registry.model import ServiceName
from registry.protocols.native import problems
from registry.protocols.native.endpoints import (
    POLICY,
    Endpoint,
    Endpoints,
    policy_conditions,
)
from registry.protocols.native.endpoints.policy_conditions import (
    author_of,
    authors_for,
    etag,
    expected_of,
    present_etag,
)
from registry.protocols.native.messages import options, orders, parameters
from registry.protocols.native.rules import READ, READ_SOME, SET_POLICY, named
from registry.routing.policies.document import Document, differing, full
from registry.routing.policies.history import history_of
from registry.routing.policies.policies import NONE, WHATEVER, PolicyWritten, parsed
from registry.routing.policies.preview import Previewer
from registry.routing.policies.wording import ending
from registry.state.catalog.instances.name_claims import WITH_PORT
from registry.state.catalog.policies.policy import DEFAULT, Policy, Route
from registry.state.catalog.policies.policy_history import default_route
from registry.state.catalog.records import PolicyRecord
from registry.support.names.remote_names import is_remote, plain_name
from registry.support.parsing.spelling import Names
from registry.wire.policies import (
    AppliedRoute,
    OwnPolicies,
    OwnPolicy,
    PolicyChanges,
    PolicyHeader,
    PolicyPreview,
)
from registry.wire.times import time_of
from registry.wire.versions import feature_is_off

# The default number of policies in one response.
SHOWN = 100
# Fields that a response has in addition to the policy.
_ANSWERED = Names((*PolicyHeader.__struct_fields__, "warnings"))


class PolicyApi(Endpoints):
    """Handlers for the policies of services."""

    subject = "Picking"

    @Endpoint(
        "GET /policies",
        "The services that have a policy of their own",
        rule=READ_SOME,
        priority=Priority.COSTLY,
        takes=(options.ONE_POLICY, *options.PAGE, *options.CONSISTENCY),
        answer=OwnPolicies,
        refused=problems.READ,
    )
    async def every(self, request: web.Request) -> web.Response:
        context = self._context
        only = options.ONE_POLICY.read(request.query)
        after, limit = (option.read(request.query) for option in options.PAGE)
        provenance = await context.reach(options.consistency(request.rel_url))
        if not context.catalog.rules.guarded_expectations:
            # Until the upgrade is finalized, the cluster cannot do the conditional
            # writes that `registry apply` needs. That command begins by sending this
            # request, so the error stops the command before it writes anything.
            advice = "this works after `registry upgrade finalize`"
            raise feature_is_off(context.catalog.rules.schema, advice)
        headers = read_headers(context.catalog.index, provenance)
        names = [only] if only else sorted(context.catalog.policies.names())
        page = OwnPolicies([], records_applied=context.catalog.rules.applied_routes)
        sees = seen_by(request)
        names = names[bisect_right(names, str(after or "")) :]
        async for name in context.pacer.lane("policies").paced(names):
            if sees(name) and (record := context.policies.get(name)):
                if len(page.policies) == (limit or SHOWN):
                    page.next = page.policies[-1].service_name
                    break
                release = context.catalog.policies.release(name)
                one = OwnPolicy(
                    service_name=name,
                    policy=differing(full(record.policy)),
                    etag=present_etag(context, name),
                    release=release.version if release else None,
                )
                if name in (applied := context.catalog.policies.applied):
                    one.applied = _as_policy(applied[name])
                page.policies.append(one)
        return fast_struct_response(page, headers)

    @Endpoint(
        "GET /services/{service_name}/policy",
        "The policy of a service: balancing, breakers and routes",
        rule=READ,
        takes=(*options.CONSISTENCY, options.UNCHANGED),
        answer=POLICY,
        refused=problems.READ,
    )
    async def get(self, request: web.Request) -> web.Response:
        """Return the service's own policy, or the defaults."""
        name = parameters.ANY_NAME.read(request)
        _, consistency = options.services_options(request.rel_url)
        provenance = await self._context.reach(consistency)
        record = self._context.policies.get(name)
        position = NONE if record is None else record.position
        headers = self._headers(position, self._context.policies.index)
        headers |= age_headers(provenance)
        condition = request.headers.get("If-None-Match")
        if is_unchanged(condition, headers.get("ETag")):
            return web.Response(status=304, headers=headers)
        return json_response(_document(name, record), headers)

    @Endpoint(
        "PUT /services/{service_name}/policy",
        "Set the policy of a service",
        rule=SET_POLICY,
        takes=policy_conditions.CONDITIONS,
        body=POLICY,
        example={"balancing": {"policy": "p2c"}},
        answer=POLICY,
        refused=(
            *problems.SET_POLICY,
            *problems.BODY,
            InvalidPolicy,
            TooManyPolicies,
            MemoryFull,
        ),
    )
    async def put(self, request: web.Request) -> web.Response:
        name = own_name(request)
        body = await self._context.read_body(request)
        fields = json_object(body)
        policy, position = _policy_in_body(fields, name)
        # With this policy, callers of the service will see the instances of the
        # failover services, so the client must be allowed to discover those.
        permit(request, Permission.DISCOVER, *policy.failover)
        self._guard_name(request, name)
        deadline_s = self._context.deadline_s()
        expected = await expected_of(self._context, request, name, deadline_s)
        if position is not None:
            if expected not in (WHATEVER, position):
                raise PolicyChanged("If-Match and position name different policies")
            expected = position
        written = await self._context.policies.put(
            name,
            policy,
            expected=expected,
            deadline_s=deadline_s,
            by=author_of(request),
            user=user_of(request),
        )
        self._warn_of_release(request, name, written)
        record = PolicyRecord(policy, written.position, written.at_ms)
        headers = self._headers(written.position, written.index)
        return json_response(_document(name, record), headers)

    @Endpoint(
        "PUT /services/{service_name}/policy/applied",
        "Record the route without a match for `registry apply`; sets no policy",
        rule=SET_POLICY,
        takes=policy_conditions.CONDITIONS,
        body=POLICY,
        example={"routes": [{"subset": {"version": "v1"}}]},
        answer=AppliedRoute,
        refused=(*problems.SET_POLICY, *problems.BODY, InvalidPolicy),
    )
    async def note_applied(self, request: web.Request) -> web.Response:
        """Record which default route ``registry apply`` has applied.

        The policy and its ETag do not change, so retries are safe.
        """
        context, name = self._context, own_name(request)
        body = await context.read_body(request)
        route = default_route(parsed(json_object(body), name))
        deadline_s = context.deadline_s()
        expected = await expected_of(context, request, name, deadline_s)
        index = await context.policies.note_applied(name, route, expected, deadline_s)
        answer = AppliedRoute(_as_policy(route))
        return fast_struct_response(answer, {INDEX_HEADER: str(index)})

    @Endpoint(
        "POST /services/{service_name}/policy/preview",
        "What a policy would change, and each version's real share; sets nothing",
        rule=Rule(Permission.DISCOVER, named, is_routine=True),
        priority=Priority.COSTLY,
        takes=options.CONSISTENCY,
        body=POLICY,
        example={"routes": [{"subset": {"version": "v1"}}]},
        answer=PolicyPreview,
        refused=(*problems.READ, *problems.BODY, InvalidPolicy),
    )
    async def preview(self, request: web.Request) -> web.Response:
        """Preview a policy. This writes nothing, so ``discover`` is sufficient."""
        context, name = self._context, own_name(request)
        _, consistency = options.services_options(request.rel_url)
        policy, position = _policy_in_body(
            json_object(await context.read_body(request)), name
        )
        headers = age_headers(await context.reach(consistency))
        judge_again(request)
        # Require `discover` for the failover services too, because the response reveals
        # whether they have instances.
        permit(request, Permission.DISCOVER, *policy.failover)
        headers[INDEX_HEADER] = str(context.catalog.index)
        strategy = context.config.load_balancing.strategy
        preview = await Previewer(context, name, policy, strategy).preview(position)
        return fast_struct_response(preview, headers)

    @Endpoint(
        "GET /services/{service_name}/policy/history",
        "The last policies of a service: who set them, and what changed",
        rule=READ,
        priority=Priority.COSTLY,
        takes=options.CONSISTENCY,
        answer=PolicyChanges,
        refused=problems.READ,
    )
    async def history(self, request: web.Request) -> web.Response:
        name = parameters.ANY_NAME.read(request)
        _, consistency = options.services_options(request.rel_url)
        provenance = await self._context.reach(consistency)
        return self._history(request, name, age_headers(provenance))

    @Endpoint(
        "POST /services/{service_name}/policy/undo",
        "Restore a policy from the history. It is safe to retry",
        rule=SET_POLICY,
        takes=policy_conditions.CONDITIONS,
        body=orders.POLICY_UNDO_SCHEMA,
        example={"to": 0},
        answer=PolicyChanges,
        refused=(*problems.SET_POLICY, *problems.BODY, TooManyPolicies, MemoryFull),
    )
    async def undo(self, request: web.Request) -> web.Response:
        """Restore an earlier policy.

        Retries are safe, because the body names the policy to restore, not a number of
        steps to go back.
        """
        context, name = self._context, own_name(request)
        permit(request, Permission.DISCOVER, name)  # The response shows the history.
        body = await context.read_body(request)
        to, latest = orders.policy_undo(body, partial(warn, request))
        deadline_s = context.deadline_s()
        expected = await expected_of(context, request, name, deadline_s)
        await context.discovery.reach(CONSISTENT, deadline_s=deadline_s)
        if not context.catalog.rules.policy_history:
            advice = "undo works after `registry upgrade finalize`"
            raise feature_is_off(context.catalog.rules.schema, advice)
        try:
            wanted = context.policies.former(name, to, latest)
            if wanted.policy is not None:
                permit(request, Permission.DISCOVER, *wanted.policy.failover)
                self._guard_name(request, name)
            written = await context.policies.restore(
                name,
                wanted,
                expected=expected,
                deadline_s=deadline_s,
                by=author_of(request),
            )
            self._warn_of_release(request, name, written)
        except PolicyChanged:
            # The policy may have been changed by an earlier attempt of this request,
            # whose response was lost.
            if not context.policies.has_restored(name, to):
                raise
        return self._history(request, name, {})

    @Endpoint(
        "DELETE /services/{service_name}/policy",
        "Remove the policy of a service: the defaults apply",
        rule=SET_POLICY,
        takes=policy_conditions.CONDITIONS,
        answer=POLICY,
        headers=("X-Registry-Changed",),
        refused=problems.SET_POLICY,
    )
    async def delete(self, request: web.Request) -> web.Response:
        """Remove a service's policy. This is safe to retry."""
        name = own_name(request)
        deadline_s = self._context.deadline_s()
        expected = await expected_of(self._context, request, name, deadline_s)
        written = await self._context.policies.delete(
            name, expected=expected, deadline_s=deadline_s, by=author_of(request)
        )
        self._warn_of_release(request, name, written)
        headers = self._headers(NONE, written.index)
        headers["X-Registry-Changed"] = "true" if written.is_changed else "false"
        return json_response(_document(name, None), headers)

    def _warn_of_release(
        self, request: web.Request, name: str, written: PolicyWritten
    ) -> None:
        # Warn if this write has ended a canary release. To find out, look the write up
        # in the policy's history, and compare the release before it with the release
        # after it. Reading the policy before the write would be unreliable, because
        # this replica may have been behind the leader at that time.
        changes = pairwise(self._context.catalog.policies.changes(name))
        releases = {new.at_ms: (old.release, new.release) for old, new in changes}
        for text in ending(*releases.get(written.at_ms, (None, None))):
            warn(request, text)

    def _history(
        self, request: web.Request, name: ServiceName, headers: Mapping[str, str]
    ) -> web.Response:
        catalog, author = self._context.catalog, authors_for(request, name)
        headers = {**headers, INDEX_HEADER: str(catalog.index)}
        return fast_struct_response(history_of(catalog, name, author), headers)

    def _guard_name(self, request: web.Request, name: str) -> None:
        """Refuse a new policy that would take xDS calls away from another service.

        In xDS, a name such as ``Shop`` or ``shop:80`` can lead to the service ``shop``.
        But as soon as such a name has a policy, xDS treats it as a service of its own,
        even without instances. Calls to that name would then stop reaching ``shop``. So
        the client must also be allowed to set the policy of ``shop``.
        """
        catalog = self._context.catalog
        if catalog.policies.get(name) is not None:
            return
        seniors_of = catalog.claims.seniors_of
        for senior in (*seniors_of(name), *seniors_of(name, WITH_PORT)):
            if not may(request, Permission.POLICY, senior):
                is_seen = may(request, Permission.DISCOVER, senior)
                raise NotPermitted(
                    f"in xDS, the name {name} reaches"
                    f" {senior if is_seen else 'another service'}, so this policy also"
                    f" needs that service in {Permission.POLICY}"
                    f" {home_of(judged_grant(request))}"
                )

    def _headers(self, position: int, index: int) -> dict[str, str]:
        headers = {INDEX_HEADER: str(index)}
        cluster_id = self._context.discovery.cluster_id()
        if cluster_id:
            headers["ETag"] = etag(cluster_id, position)
        return headers


def own_name(request: web.Request) -> ServiceName:
    """Return the service whose policy a request would change. Raises InvalidField."""
    name = parameters.ANY_NAME.read(request)
    if is_remote(name):
        raise InvalidField(
            f"{name} belongs to another datacenter, and cannot have a policy or a"
            f" canary here; a link's failover follows the policy of {plain_name(name)}",
            field="service_name",
        )
    return name


def _policy_in_body(fields: Fields, name: ServiceName) -> tuple[Policy, int | None]:
    """Return the policy in a body, and the ``position`` that the client sent back.

    Raises InvalidPolicy.
    """
    mistakes = []
    answered = {_ANSWERED.meant(name): value for name, value in fields.items()}
    of, position = answered.get("service_name"), answered.get("position")
    if of is not None and of != name:
        mistakes.append(f"service_name must be {name}, as in the path")
    if position is not None and not (type(position) is int and position >= NONE):
        mistakes.append("position must be a whole number from 0, or left out")
    rest = {key: v for key, v in fields.items() if _ANSWERED.meant(key) is None}
    try:
        policy = parsed(rest, name)
    except InvalidPolicy as error:
        raise InvalidPolicy([*mistakes, *error.mistakes]) from error
    if mistakes:
        raise InvalidPolicy(mistakes)
    return policy, position if isinstance(position, int) else None


def _as_policy(route: Route | None) -> Document:
    return differing(full(Policy(routes=(route,) if route else ())))


def _document(name: ServiceName, record: PolicyRecord | None) -> bytes:
    header = PolicyHeader(
        service_name=name,
        default=record is None,
        position=NONE if record is None else record.position,
        updated_at=msgspec.UNSET if record is None else time_of(record.at_ms),
    )
    policy = DEFAULT if record is None else record.policy
    return orjson.dumps(msgspec.to_builtins(header) | full(policy))
