"""The services that a proxy offers, and their lists of instances."""

import asyncio
import random
from collections.abc import Sequence

import structlog

from registry.client.calling.calls import Calls
from registry.client.calling.names import UrlName
from registry.client.errors import NoInstance, Refused, Unavailable
from registry.client.watching.view import View
from registry.proxy.errors import ProxyError, TokenRefused
from registry.support.backoff import jittered

# How long the first call to a service waits for the registry.
LOOKUP_S = 2.5
LOAD_AGAIN_S = 1.0
# The maximum number of watched services that have no instances. The limit is needed
# because callers can send arbitrary names, and watching another service restarts the
# event stream.
MAX_EMPTY_VIEWS = 20

log = structlog.get_logger()


class Services:
    """Finds the instances of the services that callers request.

    If ``offered`` is not empty, only these services may be called.
    """

    def __init__(self, calls: Calls, offered: Sequence[str] = ()) -> None:
        self.calls = calls
        calls.max_empty_views = MAX_EMPTY_VIEWS
        exact = {name: UrlName(name, is_exact=True) for name in offered}
        self._offered = {name.lower(): one for name, one in exact.items()} | exact
        # The offered services whose lists have not arrived yet, each with the reason.
        self.missing: dict[UrlName, str] = {}
        for name in exact.values():
            self.follow(name)

    def follow(self, name: UrlName) -> None:
        """Queue a service for ``load_offered``, and keep it watched permanently."""
        self.missing[name] = "starting"
        self.calls.keep(name.name)

    def _wanted(self, name: UrlName) -> UrlName:
        if not (offered := self._offered):
            return name
        if wanted := offered.get(name.name) or offered.get(name.name.lower()):
            return wanted
        detail = f"this proxy does not offer {name.name}: add it with --service"
        raise ProxyError("not_offered", detail)

    def found(self, name: UrlName, *, has_port: bool = False) -> View | None:
        """Like ``view``, but return None instead of asking the registry."""
        return self.calls.found(name if has_port else self._wanted(name))

    async def view(self, name: UrlName, *, has_port: bool = False) -> View:
        """Return the view of a service's instances, if this proxy offers the service.

        Raises ProxyError.
        """
        wanted = name if has_port else self._wanted(name)
        return self.calls.found(wanted) or await self.look_up(wanted)

    async def look_up(self, name: UrlName) -> View:
        """Return the view of a service, whether offered or not. Raises ProxyError."""
        try:
            return await self.calls.find(name, wait_s=LOOKUP_S)
        except Unavailable as error:
            raise ProxyError("registry_unavailable", str(error)) from None
        except NoInstance as error:
            raise ProxyError("no_instance", error.detail) from None
        except Refused as error:
            if error.status == 401:
                raise TokenRefused(error) from None
            if error.status == 403:
                detail = f"the proxy may not look up {name.name}: {error.detail}"
                raise ProxyError("not_permitted", detail) from None
            code = "invalid_name" if error.field else "registry_unavailable"
            raise ProxyError(code, f"{name.name}: {error.detail}") from None

    async def load_offered(self) -> None:
        """Load the offered services' lists, so that first calls need no lookup."""
        if not self.missing:
            await self._check_registry()
        while self.missing:
            for name in list(self.missing):
                await self._load(name)
            await asyncio.sleep(jittered(LOAD_AGAIN_S, random.random))

    async def _check_registry(self) -> None:
        try:
            await self.calls.check_access(LOOKUP_S)
        except (Refused, Unavailable) as error:
            cause = str(error)
            if isinstance(error, Refused) and error.status == 401:
                cause = TokenRefused(error).detail
            log.warning("Proxy cannot use the registry", cause=cause)

    async def _load(self, name: UrlName) -> None:
        try:
            view = await self.look_up(name)
        except ProxyError as error:
            if self.missing[name] != error.code:
                log.warning(
                    "Proxy is not ready", service_name=name.name, cause=error.detail
                )
            self.missing[name] = error.code
        else:
            del self.missing[name]
            if not (view.instances or view.standbys):
                log.warning("Service has no healthy instance", service_name=name.name)
            if not self.missing:
                log.info("Proxy is ready")
