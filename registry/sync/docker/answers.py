"""The types of the engine's responses, and their lenient decoding. Does no I/O.

Docker's API requires no field, and engines differ in what they send as null or leave
out. So one rule holds for all fields: a field that is missing, null or of another type
gets its empty value. The empty value is None where we must tell "the engine did not
report this" from "there is none".
"""

from datetime import UTC, datetime
from types import UnionType
from typing import Any, cast, get_args, get_origin

import msgspec

NEVER = datetime.fromtimestamp(0, UTC)


class _Answer(msgspec.Struct, rename="pascal"):
    pass


class Info(_Answer):
    """The engine. ``name`` is the name of its machine."""

    name: str = ""
    system_time: datetime = NEVER
    id: str = msgspec.field(name="ID", default="")
    operating_system: str = ""


class Binding(_Answer):
    """Where a port is published."""

    host_ip: str = ""
    host_port: str = ""


class Attachment(_Answer):
    """A container's addresses in one network."""

    ipv4: str = msgspec.field(name="IPAddress", default="")
    ipv6: str = msgspec.field(name="GlobalIPv6Address", default="")
    gateway: str = ""


class _NetworkSettings(_Answer):
    networks: dict[str, Attachment] | None = None
    # The keys are like "80/tcp".
    ports: dict[str, list[Binding]] | None = None


class Summary(_Answer):
    """A container in the list."""

    id: str = ""
    labels: dict[str, str] | None = None
    network_settings: _NetworkSettings = msgspec.field(default_factory=_NetworkSettings)


class _Result(_Answer):
    start: datetime = NEVER
    exit_code: int | None = None


class _Health(_Answer):
    status: str = ""
    # The latest health checks, including those of earlier runs.
    log: list[_Result] = []


class _State(_Answer):
    status: str = ""
    running: bool | None = None
    started_at: datetime = NEVER
    exit_code: int = 0
    oom_killed: bool = msgspec.field(name="OOMKilled", default=False)
    health: _Health = msgspec.field(default_factory=_Health)
    # Only Podman's own API has this field. Podman also sets it when `podman kill` sends
    # any signal.
    stopped_by_user: bool = False


class _Config(_Answer):
    hostname: str = ""
    labels: dict[str, str] = {}
    exposed_ports: dict[str, object] = {}
    stop_signal: str | int = ""
    stop_timeout: int = 0


class _HostConfig(_Answer):
    network_mode: str = ""
    auto_remove: bool = False


class Container(_Answer):
    """The response to `docker inspect`."""

    id: str = ""
    name: str = ""
    state: _State = msgspec.field(default_factory=_State)
    config: _Config = msgspec.field(default_factory=_Config)
    host_config: _HostConfig = msgspec.field(default_factory=_HostConfig)
    network_settings: _NetworkSettings = msgspec.field(default_factory=_NetworkSettings)

    @property
    def is_alive(self) -> bool:
        """True if the container runs or is paused."""
        return self.state.status in ("running", "paused")


class _Actor(_Answer):
    id: str = msgspec.field(name="ID", default="")
    # For a container: its labels, its name, and details of the event.
    attributes: dict[str, str] = {}


class Event(_Answer):
    """A change of a container or a network."""

    type: str = ""
    action: str = ""
    actor: _Actor = msgspec.field(default_factory=_Actor)
    time_ns: int = msgspec.field(name="timeNano", default=0)


def decode[T](text: bytes, kind: type[T]) -> T:
    """Decode leniently.

    Raises msgspec.DecodeError for bad JSON or a wrong outer type.
    """
    outer = list if get_origin(kind) is list else dict
    return cast(T, _read(msgspec.json.decode(text, type=outer), kind))


def _read(value: object, kind: Any) -> Any:
    """Convert the parts of a value that fit the type. Return None if no part fits."""
    try:
        return msgspec.convert(value, kind)
    except msgspec.ValidationError:
        pass
    outer, inner = get_origin(kind), get_args(kind)
    if outer is UnionType:
        return _read(value, inner[0])
    if outer is list and isinstance(value, list):
        return [_item(one, inner[0]) for one in value]
    if outer is dict and isinstance(value, dict):
        return {key: _item(one, inner[1]) for key, one in value.items()}
    if outer is None and issubclass(kind, _Answer) and isinstance(value, dict):
        fields = msgspec.structs.fields(kind)
        found = {
            one.name: _read(value.get(one.encode_name), one.type) for one in fields
        }
        return kind(**{name: one for name, one in found.items() if one is not None})
    return None


def _item(value: object, kind: Any) -> Any:
    found = _read(value, kind)
    return kind() if found is None else found
