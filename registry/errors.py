"""Every error that the registry returns: what it means, and whether anything changed.

    RegistryError
    +- BadRequest             400  the request is wrong; nothing was changed
    |  +- InvalidJson         400  the body is not a JSON object
    |  +- InvalidField        400  one field is out of its bounds; ``field`` names it
    |  +- InvalidPolicy       400  the policy breaks rules; ``mistakes`` lists them
    |  +- AddressDenied       400  health checks may not go to this address
    |  +- NotOffered          400  a write to a feature of Consul that we lack
    |  +- SessionRefused      400  a session cannot be made or used; Consul's API: 500
    |  +- MalformedRequest    400  not valid HTTP, or the body broke off
    |  +- ClientGone          400  the client disconnected while waiting for a leader
    |  +- BodyTimeout         408  the body arrived too slowly
    |  +- BodyTooLarge        413  the body is larger than its bound
    |  +- EncodedBody         415  the body is compressed
    |  +- HeadTooLarge        431  too many headers, or too long a line
    +- Unauthenticated        401  every request needs a token or a certificate
    |  +- TokenRequired            the request has no token
    |  +- UnknownToken             the token is wrong, has expired or was withdrawn
    +- NotPermitted           403  the token does not allow this
    +- LocalOnly              403  without tokens: only from the replica's own machine
    +- SentByPage             403  only the registry's own page may write
    +- TooManyRequests        429  more requests per second than the token allows
    +- NotFound               404  no such path
    +- MethodNotAllowed       405  the path exists, the method does not
    +- UnknownServiceId       404  no such registration: register again
    +- UnknownCheck           404  no such check that a service reports: register again
    +- UnknownService         404  no instance is registered under this name
    +- UnknownInstance        404  the service has no such instance
    +- UnknownVersion         404  the service has no instance of this version
    +- UnknownMember          404  the cluster has no such member
    +- UnknownMachine         404  no machine has this name or address
    +- UnknownSync            404  no sync has this name
    +- UnknownSession         404  the session has ended: create another one
    +- UnknownTokenName       404  the cluster has no such token
    +- TokenConflict          409  the name, secret or certificate is taken or ambiguous
    +- TokensNotReady         409  a member or its tokens file is not ready for this
    +- LockNotHeld            404  the client does not hold the lock: stop the work
    +- LockHeld               409  another client holds the lock
    +- LockDelayed            409  the lock's former holder may still be at work
    +- NotListed              409  only a listed instance can lead its service
    +- SyncHeld               409  only the process that holds a sync changes its copies
    +- LinkToItself           409  a link names this datacenter, or reads this cluster
    +- SyncNameTaken          409  the name belongs to the sync of another source
    +- SelfRegistered         409  the instance has registered itself: it needs no copy
    +- RemoteInstance         409  only its link changes another datacenter's instance
    +- ServiceIdTaken         409  the id belongs to a service of another name
    +- AmbiguousId            409  the short id fits several registrations
    +- RegistrationChanged    409  the registration changed since it was read
    +- NotDrained             409  the instance is not drained
    +- NotDown                409  the service is not down
    +- CanaryRefused          409  this step of a release is not possible now
    +- BreakerChanged         409  the breaker changed in the meantime; look again
    +- ChangeRefused          409  the members cannot be changed like this now
    +- IndexUnknownHistory    409  this cluster never had that index: start again at 0
    +- PolicyChanged          412  the policy is not the one that If-Match names
    +- ExpectationChanged     412  the expectation is not the one that `was` names
    +- CatalogFull            507  the catalog reached a bound; nothing was changed
    |  +- MemoryFull
    |  +- TooManyRegistrations
    |  +- TooManyServices
    |  +- TooManyBytes
    |  +- TooManyDrains
    |  +- TooManyPolicies
    |  +- TooManyExpectations
    |  +- TooManySyncs
    |  +- TooManyKeys
    |  +- TooManyKeyBytes
    |  +- TooManySessions
    |  +- TooManyHeldKeys
    |  +- TooManyLocks
    |  +- TooManyTokens
    +- NotReplicated          503  certainly not in the log; a retry is safe
    |  +- NoLeader                 the cluster had no leader until the deadline
    |  +- Overloaded               too many requests are waiting
    |  +- DiskLow                  too little free disk to accept writes
    |  +- UpgradePending           needs a schema that is not in force yet
    |  +- MembersUnknown           a new cluster has not reached all members yet
    |  +- Stopping                 this replica is shutting down; ask another one
    |  +- Removed                  this replica was removed from the cluster
    +- NotCaughtUp            503  this replica cannot answer yet; a retry is safe
    +- KeysMissing            503  this replica cannot check the token's signature yet
    +- TokenUnconfirmed       503  the token may be newer than this replica's state
    +- NoAvailableInstance    503  the service has instances, but none may be picked
    +- DiskFailed             503  this replica's disk has failed; ask another one
    +- TooManyWatchers        503  too many clients watch this replica; ask another one
    +- AskAnotherMember       503  a replica cannot confirm its own removal
    +- IndexNotReached        504  ``min_index`` was not applied by the deadline
    +- OutcomeUnknown         504  the write may or may not take effect
    +- InternalRefusal        500  the catalog's handler failed; nothing was changed
    +- InternalError          500  a defect of the registry, logged under ``error_id``

Each class has its HTTP status, a stable ``code`` for programs, and ``retry_safe``:
whether the same request may be repeated unchanged without harm. ``retry_after_s`` is
set if a retry after that many seconds is likely to succeed.
"""

from collections.abc import Mapping, Sequence


class RegistryError(Exception):
    """The base class. ``detail`` tells a person which limit or cause applies."""

    status = 500
    code = "internal_error"
    title = "The registry had an internal error"
    # The client's name, for the audit log. It is set if the client was identified, but
    # was not admitted, for example because its token has expired or lost a permission.
    client = ""
    retry_safe = False
    retry_after_s: int | None = None
    # True if correct clients get this error all the time. Such an error is counted in
    # the metrics, but is neither logged nor listed among the recent refusals.
    is_routine = False

    def __init__(self, detail: str = "", *, field: str = "") -> None:
        super().__init__(detail)
        self.detail = detail
        self.field = field


class BadRequest(RegistryError):
    """The request is wrong; nothing was changed."""

    status = 400
    code = "bad_request"
    title = "The request is not valid"


class InvalidJson(BadRequest):
    """The body is not a JSON object in UTF-8."""

    code = "invalid_json"
    title = "The body is not a valid JSON object"


class InvalidField(BadRequest):
    """A field, query parameter or path segment is out of its bounds."""

    code = "invalid_field"
    title = "A field is not valid"


class InvalidPolicy(BadRequest):
    """The policy breaks one rule or several."""

    code = "invalid_policy"
    title = "The policy is not valid"

    def __init__(self, mistakes: Sequence[str]) -> None:
        super().__init__("; ".join(mistakes))
        self.mistakes = list(mistakes)


class AddressDenied(BadRequest):
    """The registration has a check, and health checks may not go to its address."""

    code = "address_denied"
    title = "Health checks to this address are not allowed"


class NotOffered(BadRequest):
    """The request is a write that uses a feature that the registry does not offer.

    The feature belongs to another product's API, such as Consul's.
    """

    code = "not_offered"
    title = "The registry lacks this feature"


class SessionRefused(BadRequest):
    """The session's settings are invalid, or a write names a session that has ended."""

    code = "session_refused"
    title = "The session is not valid"


class MalformedRequest(BadRequest):
    """The bytes are not valid HTTP, or the body broke off."""

    code = "malformed_request"
    title = "The request is not valid HTTP"


class ClientGone(BadRequest):
    """The client disconnected before it got a response.

    No client receives this error, so it appears only in `registry why` and in the
    metrics.
    """

    code = "client_gone"
    title = "The client disconnected"
    retry_safe = True


class BodyTimeout(BadRequest):
    """The body did not arrive in time."""

    status = 408
    code = "body_timeout"
    title = "The body arrived too slowly"
    retry_safe = True


class BodyTooLarge(BadRequest):
    """The body, or the Raft command built from it, exceeds its size limit."""

    status = 413
    code = "body_too_large"
    title = "The body is too large"


class EncodedBody(BadRequest):
    """The body is compressed, which is refused: it could unpack to a huge size."""

    status = 415
    code = "encoded_body"
    title = "The body is compressed"


class HeadTooLarge(BadRequest):
    """A header line is too long, or there are too many headers."""

    status = 431
    code = "head_too_large"
    title = "The request line or the headers are too large"


class Unauthenticated(RegistryError):
    """The request has no valid token or certificate, but every request needs one."""

    status = 401


class TokenRequired(Unauthenticated):
    """The request has no token."""

    code = "token_required"
    title = "A token is needed"


class UnknownToken(Unauthenticated):
    """The token is wrong, has expired or was withdrawn."""

    code = "unknown_token"
    title = "The token is not known"
    # True if the token was issued by a cluster, but this cluster has no record of it.
    is_of_other_cluster = False


class NotPermitted(RegistryError):
    """The token does not allow this; ``detail`` names the missing permission."""

    status = 403
    code = "not_permitted"
    title = "The token does not permit this request"


class LocalOnly(RegistryError):
    """Without tokens, only the replica's own machine may change the cluster."""

    status = 403
    code = "local_only"
    title = "This request is allowed only from the replica's own machine"


class SentByPage(RegistryError):
    """A web page of another site sent this write (CSRF). ``detail`` has advice."""

    status = 403
    code = "sent_by_page"
    title = "Requests from this web page may not change anything"


class TooManyRequests(RegistryError):
    """The token's ``per_second`` is exceeded."""

    status = 429
    code = "too_many_requests"
    title = "The token has exceeded its rate limit"
    retry_safe = True

    def __init__(self, detail: str, retry_after_s: int = 1) -> None:
        super().__init__(detail)
        self.retry_after_s = retry_after_s


class NotFound(RegistryError):
    """There is no such path."""

    status = 404
    code = "not_found"
    title = "There is no such path"


class MethodNotAllowed(RegistryError):
    """The path exists, but not with this method."""

    status = 405
    code = "method_not_allowed"
    title = "The path does not take this method"

    def __init__(self, detail: str, *, allow: tuple[str, ...]) -> None:
        super().__init__(detail)
        self.allow = allow


class UnknownServiceId(RegistryError):
    """No registration has this id: the client should register again."""

    status = 404
    code = "unknown_service_id"
    title = "There is no such registration"
    retry_safe = True


class UnknownCheck(RegistryError):
    """No registration has a TTL check with this id."""

    status = 404
    code = "unknown_check"
    title = "There is no such check"
    retry_safe = True


class UnknownService(RegistryError):
    """No instance is registered under this name."""

    status = 404
    code = "unknown_service"
    title = "There is no such service"


class UnknownVersion(RegistryError):
    """The service has no instance of this version."""

    status = 404
    code = "unknown_version"
    title = "There is no such version"


class UnknownInstance(RegistryError):
    """The service has no such instance."""

    status = 404
    code = "unknown_instance"
    title = "The service has no such instance"


class UnknownMember(RegistryError):
    """The cluster has no such member."""

    status = 404
    code = "unknown_member"
    title = "There is no such member"
    retry_safe = True


class UnknownMachine(RegistryError):
    """No machine that the client may see has this name or address."""

    status = 404
    code = "unknown_machine"
    title = "There is no such machine"
    retry_safe = True


class UnknownSession(RegistryError):
    """The session has ended, or has never existed."""

    status = 404
    code = "unknown_session"
    title = "There is no such session"
    retry_safe = True


class UnknownSync(RegistryError):
    """No sync has this name. Removing a sync twice also gives this error."""

    status = 404
    code = "unknown_sync"
    title = "There is no such sync"
    retry_safe = True


class SyncHeld(RegistryError):
    """Only the process that holds a sync may change that sync's copies."""

    status = 409
    code = "sync_held"
    title = "Another process holds the sync"
    retry_safe = True


class LinkToItself(RegistryError):
    """A link is named after our own datacenter, or reads from our own cluster."""

    status = 409
    code = "link_to_itself"
    title = "A datacenter cannot be linked to itself"
    retry_safe = True


class SyncNameTaken(RegistryError):
    """A sync that reads a different source already has this name."""

    status = 409
    code = "sync_name_taken"
    title = "The name belongs to another sync"
    retry_safe = True


class SelfRegistered(RegistryError):
    """The instance has registered itself, so a sync may not create a copy of it."""

    status = 409
    code = "self_registered"
    title = "The instance has registered itself"
    retry_safe = True


class RemoteInstance(RegistryError):
    """The instance is a copy from another datacenter: only its link may change it.

    That is so even while it takes local calls in a failover.
    """

    status = 409
    code = "remote_instance"
    title = "The instance belongs to another datacenter"
    retry_safe = True


class UnknownTokenName(RegistryError):
    """The cluster has no token with this name or id."""

    status = 404
    code = "unknown_token_name"
    title = "There is no such token"
    retry_safe = True


class TokenConflict(RegistryError):
    """A request to add or change a token conflicts with the stored tokens.

    For example, the token's name, secret or certificate is already in use. Or the
    request gives a name that fits several different entries.
    """

    status = 409
    code = "token_conflict"
    title = "The request conflicts with the cluster's tokens"
    retry_safe = True


class TokensNotReady(RegistryError):
    """The cluster is not ready to store tokens.

    A member, or a member's tokens file, does not meet the requirements yet. ``detail``
    says what to do.
    """

    status = 409
    code = "tokens_not_ready"
    title = "The cluster cannot store this token yet"
    retry_safe = True


class LockNotHeld(RegistryError):
    """The lock is not held under this id, or with this fence."""

    status = 404
    code = "lock_not_held"
    title = "The lock is not held"
    is_routine = True


class LockHeld(RegistryError):
    """Another client holds the lock."""

    status = 409
    code = "lock_held"
    title = "Another client holds the lock"
    retry_safe = True
    is_routine = True

    def __init__(self, detail: str = "", *, holder: str = "", fence: int = 0) -> None:
        super().__init__(detail)
        self.holder = holder
        self.fence = fence


class LockDelayed(RegistryError):
    """Nobody holds the lock, but it cannot be granted yet.

    The former holder may still be at work until its TTL has expired.
    """

    status = 409
    code = "lock_delayed"
    title = "The lock cannot be granted yet"
    retry_safe = True
    is_routine = True


class NotListed(RegistryError):
    """The instance that wants to lead its service is not listed."""

    status = 409
    code = "not_listed"
    title = "Only a listed instance can lead"
    retry_safe = True
    is_routine = True


class ServiceIdTaken(RegistryError):
    """The id is registered under another service name."""

    status = 409
    code = "service_id_taken"
    title = "The service_id belongs to another service"


class AmbiguousId(RegistryError):
    """A short id fits several registrations. Nothing was changed."""

    status = 409
    code = "ambiguous_id"
    title = "The id fits several registrations"


class RegistrationChanged(RegistryError):
    """The registration was changed by another request since it was read."""

    status = 409
    code = "registration_changed"
    title = "The registration has changed"
    retry_safe = True


class NotDrained(RegistryError):
    """The instance is not drained. Undraining twice also gives this error."""

    status = 409
    code = "not_drained"
    title = "The instance is not drained"
    retry_safe = True


class CanaryRefused(RegistryError):
    """The instances or the policy do not allow this step of a release."""

    status = 409
    code = "canary_refused"
    title = "This step of a release is not possible"
    retry_safe = True


class NotDown(RegistryError):
    """There is no outage to dismiss."""

    status = 409
    code = "not_down"
    title = "The service is not down"
    retry_safe = True


class BreakerChanged(RegistryError):
    """The breaker could not be set, because other writes kept interfering.

    They changed the breaker, or the registration of its instance.
    """

    status = 409
    code = "breaker_changed"
    title = "The breaker has changed in the meantime"
    retry_safe = True


class ChangeRefused(RegistryError):
    """This membership change is not allowed, or not at the moment."""

    status = 409
    code = "member_change_refused"
    title = "This change of the members is not possible now"
    retry_safe = True


class IndexUnknownHistory(RegistryError):
    """This cluster never had the requested index, because it has been rebuilt."""

    status = 409
    code = "index_unknown_history"
    title = "This cluster has never been at that index"


class PolicyChanged(RegistryError):
    """The stored policy does not match the request's ``If-Match`` header."""

    status = 412
    code = "policy_changed"
    title = "The policy has changed in the meantime"


class ExpectationChanged(RegistryError):
    """A service's expected number of instances has changed since the client read it.

    The client sends the value that it has read in the parameter ``was``.
    """

    status = 412
    code = "expectation_changed"
    title = "The expectation has changed in the meantime"


class CatalogFull(RegistryError):
    """The catalog has reached a limit.

    The status is 507 instead of 429, because waiting alone does not help.
    """

    status = 507
    code = "catalog_full"
    title = "The catalog is full"
    retry_safe = True


class MemoryFull(CatalogFull):
    """The replicated state is as large as a replica's memory allows."""

    code = "memory_full"


class TooManyRegistrations(CatalogFull):
    """The number of registrations has reached its limit."""

    code = "too_many_registrations"


class TooManyServices(CatalogFull):
    """The number of service names has reached its limit."""

    code = "too_many_services"


class TooManyBytes(CatalogFull):
    """The total size of the registrations has reached its limit."""

    code = "too_many_bytes"


class TooManyDrains(CatalogFull):
    """Too many instances are drained already."""

    code = "too_many_drains"


class TooManyPolicies(CatalogFull):
    """Too many services have a policy."""

    code = "too_many_policies"


class TooManyExpectations(CatalogFull):
    """Too many services have an expectation set by an operator."""

    code = "too_many_expectations"


class TooManySyncs(CatalogFull):
    """The number of syncs has reached its limit."""

    code = "too_many_syncs"


class TooManyKeys(CatalogFull):
    """The number of keys has reached its limit."""

    code = "too_many_keys"


class TooManyKeyBytes(CatalogFull):
    """The total size of the keys and values has reached its limit."""

    code = "too_many_key_bytes"


class TooManySessions(CatalogFull):
    """The number of sessions has reached its limit."""

    code = "too_many_sessions"


class TooManyHeldKeys(CatalogFull):
    """The number of keys that the session holds has reached its limit."""

    code = "too_many_held_keys"


class TooManyLocks(CatalogFull):
    """The number of held locks has reached its limit."""

    code = "too_many_locks"


class TooManyTokens(CatalogFull):
    """The number or total size of the cluster's tokens has reached its limit."""

    code = "too_many_tokens"


class NotReplicated(RegistryError):
    """The command is certainly not in the log."""

    status = 503
    code = "not_replicated"
    title = "The cluster did not accept the write"
    retry_safe = True
    retry_after_s = 1


class NoLeader(NotReplicated):
    """No leader could be reached before the deadline."""

    code = "no_leader"
    title = "No leader can be reached"


class Overloaded(NotReplicated):
    """Too many requests are waiting."""

    code = "overloaded"
    title = "Too many requests are waiting"


class DiskLow(NotReplicated):
    """There is too little free disk space to accept writes."""

    code = "disk_low"
    title = "Too little disk space is free"
    retry_after_s = 30


class UpgradePending(NotReplicated):
    """The command needs a schema that takes effect when the upgrade is finalized."""

    code = "upgrade_pending"
    title = "This feature needs an upgrade that is not finalized yet"
    retry_after_s = 30


class MembersUnknown(NotReplicated):
    """A new cluster has not reached all of its members yet.

    Until then, it cannot know whether all members support a newer schema. So it refuses
    the commands that need one.
    """

    code = "members_unknown"
    title = "This new cluster has not reached all of its members yet"
    retry_after_s = 5


class Stopping(NotReplicated):
    """This replica is shutting down; another replica can accept the command."""

    code = "stopping"
    title = "This replica is shutting down"


class Removed(NotReplicated):
    """This replica was removed from the cluster; another can accept the command."""

    code = "removed"
    title = "This replica was removed from the cluster"


class NotCaughtUp(RegistryError):
    """This replica has not applied the current leader's log yet."""

    status = 503
    code = "not_caught_up"
    title = "This replica has not caught up yet"
    retry_safe = True
    retry_after_s = 1


class KeysMissing(RegistryError):
    """This replica has not yet fetched the public key that verifies the token."""

    status = 503
    code = "keys_missing"
    title = "This replica cannot check the token yet"
    retry_safe = True
    retry_after_s = 1


class TokenUnconfirmed(RegistryError):
    """This replica may be behind, so it cannot tell whether the token is valid."""

    status = 503
    code = "token_unconfirmed"
    title = "This replica cannot check the token now"
    retry_safe = True
    retry_after_s = 1


class NoAvailableInstance(RegistryError):
    """None of the service's instances may be picked now."""

    status = 503
    code = "no_available_instance"
    title = "No instance can be picked"
    retry_safe = True
    retry_after_s = 1

    def __init__(self, detail: str, *, reasons: Mapping[str, int]) -> None:
        """``reasons`` counts the instances that were left out, by reason."""
        super().__init__(detail)
        self.reasons = dict(reasons)


class DiskFailed(RegistryError):
    """This replica's disk has failed; the others still work."""

    status = 503
    code = "disk_failed"
    title = "This replica's disk has failed"
    retry_safe = True
    retry_after_s = 1


class TooManyWatchers(RegistryError):
    """Too many clients watch this replica; the client should try another one."""

    status = 503
    code = "too_many_watchers"
    title = "Too many clients watch this replica"
    retry_safe = True
    retry_after_s = 1


class AskAnotherMember(RegistryError):
    """A replica was asked to remove itself from the cluster.

    It could not confirm its own removal, so the request must go to another member.
    """

    status = 503
    code = "ask_another_member"
    title = "Send this request to another member"
    retry_safe = True


class IndexNotReached(RegistryError):
    """This replica did not apply the requested index by the deadline."""

    status = 504
    code = "index_not_reached"
    title = "This replica has not applied that index yet"
    retry_safe = True
    retry_after_s = 1


class OutcomeUnknown(RegistryError):
    """The deadline passed after the command was proposed: it may still take effect."""

    status = 504
    code = "outcome_unknown"
    title = "The write may or may not take effect"


class InternalRefusal(RegistryError):
    """A bug kept the catalog from applying a command; nothing was changed.

    The code that applies the command has failed on every replica.
    """

    code = "internal_refusal"
    title = "The catalog could not apply the write"


class InternalError(RegistryError):
    """A defect of the registry, logged with its traceback under ``error_id``."""

    def __init__(self, error_id: str) -> None:
        super().__init__(f"unexpected failure, logged under {error_id}")
        self.error_id = error_id
