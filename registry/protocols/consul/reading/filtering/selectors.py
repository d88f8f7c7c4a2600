"""The fields that a filter can select in each kind of document, with their types.

``[str]`` means a list of strings, and ``{ANY_KEY: str}`` means a map with any keys and
string values. If our documents lack a field, such as ``Kind``, a filter sees the empty
value of the field's type.
"""

from collections.abc import Mapping

type Shape = type | list[Shape] | Mapping[str, Shape]
type Fields = Mapping[str, Shape]

ANY_KEY = "*"

_TEXTS: Fields = {ANY_KEY: str}
_ADDRESSES: Fields = {ANY_KEY: {"Address": str, "Port": int}}
_WEIGHTS: Fields = {"Passing": int, "Warning": int}
_CONNECT: Fields = {"Native": bool}
_PROXY: Fields = {"DestinationServiceName": str, "DestinationServiceID": str}

NODE: Fields = {
    "ID": str,
    "Node": str,
    "Address": str,
    "Datacenter": str,
    "TaggedAddresses": _TEXTS,
    "Meta": _TEXTS,
}
SERVICE: Fields = {
    "Kind": str,
    "ID": str,
    "Service": str,
    "Tags": [str],
    "Address": str,
    "TaggedAddresses": _ADDRESSES,
    "Meta": _TEXTS,
    "Port": int,
    "Weights": _WEIGHTS,
    "EnableTagOverride": bool,
    "Connect": _CONNECT,
    "Proxy": _PROXY,
}
AGENT_SERVICE: Fields = {**SERVICE, "Datacenter": str}
CHECK: Fields = {
    "Node": str,
    "CheckID": str,
    "Name": str,
    "Status": str,
    "Notes": str,
    "Output": str,
    "ServiceID": str,
    "ServiceName": str,
    "ServiceTags": [str],
    "Type": str,
    "Interval": str,
    "Timeout": str,
}
SERVICE_HEALTH: Fields = {"Node": NODE, "Service": SERVICE, "Checks": [CHECK]}
CATALOG_SERVICE: Fields = {
    "ID": str,
    "Node": str,
    "Address": str,
    "Datacenter": str,
    "TaggedAddresses": _TEXTS,
    "NodeMeta": _TEXTS,
    "ServiceKind": str,
    "ServiceID": str,
    "ServiceName": str,
    "ServiceTags": [str],
    "ServiceAddress": str,
    "ServiceTaggedAddresses": _ADDRESSES,
    "ServiceWeights": _WEIGHTS,
    "ServiceMeta": _TEXTS,
    "ServicePort": int,
    "ServiceEnableTagOverride": bool,
    "ServiceConnect": _CONNECT,
    "ServiceProxy": _PROXY,
}
