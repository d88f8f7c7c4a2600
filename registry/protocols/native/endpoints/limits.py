"""`/limits` and its metrics: how full each shared limit is, and what fills it."""

from collections.abc import Mapping

from aiohttp import web
from msgspec.structs import replace

from registry.http.access.grants import EVERY, Permission
from registry.http.access.rules import KNOWN
from registry.http.answers import struct_response
from registry.http.guard import may
from registry.limits.quotas.shared_limits import Limit
from registry.protocols.frontend import Context
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.endpoints.keys import readable_keys
from registry.state.locks.limits import elected_service
from registry.support.names.prefix_patterns import matches_tree, prefix_of
from registry.support.wording.visible import visible
from registry.wire.leaks import Limits
from registry.wire.limits import LimitUse

# The *filler* of a limit is the name of its largest consumer. A metric label shows that
# name cut to MAX_LABEL_FOLDERS folders and MAX_LABEL_CHARS characters.
MAX_LABEL_FOLDERS, MAX_LABEL_CHARS = 2, 100


class LimitsApi(Endpoints):
    """Shows the shared limits as this replica sees them, even without a leader."""

    subject = "Shared limits"

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        context.metrics.register_families(self._families)

    @Endpoint(
        "GET /limits",
        "How full each shared limit is at this replica, and what fills it",
        rule=KNOWN,
        answer=Limits,
    )
    async def limits(self, request: web.Request) -> web.Response:
        """Show how full each limit is.

        The totals for keys and locks are shown only to clients that may also see those
        totals in `GET /cluster`.
        """
        hidden: list[str] = []
        if not may(request, Permission.DISCOVER, EVERY):
            hidden.append(Limit.LOCKS)
            if not readable_keys(request):
                hidden += (Limit.KEYS, Limit.KEY_BYTES, Limit.SESSIONS)
        shown = [
            use if _sees_filler(request, use) else replace(use, filler="")
            for use in self._context.quotas.uses()
            if use.limit not in hidden
        ]
        return struct_response(Limits(shown))

    def _families(self) -> Mapping[str, Mapping[tuple[str, ...], float]]:
        uses = self._context.quotas.uses()
        return {
            "registry_limit_used": {(use.limit,): use.used for use in uses},
            "registry_limit_maximum": {(use.limit,): use.maximum for use in uses},
            "registry_limit_filler_ratio": {
                (use.limit, use.filler_kind, self._label(use)): use.filler_share
                for use in uses
                if use.filler_kind and use.looks_like_leak
            },
        }

    def _label(self, use: LimitUse) -> str:
        """Return the metric label that names the largest consumer of a limit.

        The name is shortened or left out, because readers of metrics need no permission
        for keys, and may not need a token at all.
        """
        config, name = self._context.config, use.filler
        is_public = config.auth.open_metrics and not self._context.gate.is_open
        is_service = use.filler_kind in ("services", "policies")
        if is_public and not (is_service and config.metrics.open_details):
            return ""
        is_prefix = prefix_of(name) is not None and "/" not in name
        if use.filler_kind == "keys" or (
            use.filler_kind == "sessions" and not is_prefix
        ):
            # Show just the key's first folders, not its last part: `a/b/c` becomes
            # `a/b/*`. A key such as `a/b/` consists of folders alone, and would be
            # shown in full. To prevent that, drop the last character before splitting.
            folders = name[:-1].split("/")[:-1][:MAX_LABEL_FOLDERS]
            name = "/".join((*folders, "*")) if folders else ""
        name = visible(name)
        return name if len(name) <= MAX_LABEL_CHARS else f"{name[:MAX_LABEL_CHARS]}*"


def _sees_filler(request: web.Request, use: LimitUse) -> bool:
    """True if the client may see the name of the largest consumer of a limit.

    If that name is a prefix, the client must be allowed to see every name with the
    prefix.
    """
    name, sees_all = use.filler, may(request, Permission.DISCOVER, EVERY)
    match use.filler_kind:
        case "services" | "policies":
            return may(request, Permission.DISCOVER, name)
        case "keys" if (prefix := prefix_of(name)) is not None:
            return matches_tree(readable_keys(request), prefix)
        case "keys":
            return may(request, Permission.READ_KEYS, name)
        case "sessions":
            return bool(readable_keys(request))
        case "locks" if service := elected_service(name):
            return may(request, Permission.DISCOVER, service)
        case "locks":
            return sees_all or may(request, Permission.LOCK, name)
    return sees_all
