"""Clients with rights for keys. The token of each is its name."""

from hashlib import sha256

import orjson

from registry.http.access import token_file
from registry.http.access.gate import Gate
from tests.support.api.tokens import bearer


def entry(name: str, **fields: object) -> str:
    digest = sha256(name.encode()).hexdigest()
    fields = {"name": name, "sha256": digest} | fields
    lines = [f"{key} = {orjson.dumps(value).decode()}" for key, value in fields.items()]
    return "\n".join(["[[token]]", *lines, ""])


WITHOUT_BACKUP = (
    entry("ops", admin=True)
    + entry("fabio", discover=["*"])
    + entry("shop", write_keys=["shop/*"], read_keys=["common"])
    + entry("twin", write_keys=["shop/*"])
    + entry("pay", write_keys=["pay/*"])
    + entry("viewer", read_keys=["shop/*"])
)
FILE = WITHOUT_BACKUP + entry("backup", backup=True)
OPS, FABIO, SHOP, TWIN, PAY, VIEWER, BACKUP = map(
    bearer, ("ops", "fabio", "shop", "twin", "pay", "viewer", "backup")
)


def gate_with(text: str = FILE) -> Gate:
    return Gate(token_file.read(text))
