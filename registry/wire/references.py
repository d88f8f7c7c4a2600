"""How one schema of the OpenAPI document refers to another."""

from collections.abc import Mapping

TEMPLATE = "#/components/schemas/{name}"


def reference(name: str) -> dict[str, str]:
    """Return the schema that refers to a type by its name."""
    return {"$ref": TEMPLATE.format(name=name)}


def named(schema: Mapping[str, object]) -> str:
    """Return the name of the type that a schema refers to, or an empty text."""
    return str(schema.get("$ref", "")).rpartition("/")[2]
