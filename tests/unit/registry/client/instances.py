"""Instances, as the client library gets them."""

from registry.client.instance import Instance
from registry.client.watching.view import Freshness, View


def instances(count: int, **fields: object) -> tuple[Instance, ...]:
    """Return so many, on one host."""
    return tuple(
        Instance(service_id=f"s{port}", host="10.0.0.1", port=port, **fields)  # type: ignore[arg-type]
        for port in range(1, count + 1)
    )


def view_of(some) -> View:
    """Return a view of a service without a policy."""
    view = View("shop", Freshness(), lambda _: None)
    view.update(some)
    return view
