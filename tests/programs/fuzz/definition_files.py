"""The files of `registry sync files`. Each input is read in all formats."""

import msgspec

from registry.protocols.registrations import registration
from registry.sync.files.definitions import File, combine

SAMPLES = (
    b'[{"name": "db", "host": "db.invalid", "port": 5432, "check": {"tcp": ":5432"}},\n'
    b'{"Name": "a", "port": 1, "checks": [{"path": "/", "host": "localhost"}]}] // x',
    b'{"ui": true, "services": [{"id": "w", "name": "web", "port": 80, "tags":["a"],'
    b'\n"meta": {"zone": "a"}, "weights": {"passing": 2}, "check": {"interval": "5s",\n'
    b'"http": "https://u:p@localhost/up", "header": {"A": ["b"]}}}], "checks": [\n'
    b'{"name": "c", "service_id": "w", "grpc": "[::1]:81/a", "interval": "1m"}]}',
    b"- &a {name: db, port: 1, version: 1.10, metadata: {a: 1.5, b: no, c: !!str 1}}\n"
    b'- <<: *a\n  port: 2\n  tags: ["\\u00e9"]\n---\nservices:\n- name: b\n  port: 3\n',
    b'[[services]]\nname = "d"\n\'port\' = 1\nmetadata.a = 2024-01-02\nzone = """a"""\n'
    b'[[services.checks]]\nkind = "tcp" # x\ninterval_seconds = 1.5\n',
    b'/* a */ ports { a = "{" }\nservice { name = "web"\n check = { } }',
    b'services = [{ name = "a\\u00e9", "port" = 0x50, tags = ["${a{"b"}}"] }]\n'
    b'check { name = "c" tcp = "a:1" interval = "1s" notes = <<-E\n a\n E\n}',
    b'service { name = "a" ports = [{ name = "p" port = 1 default = true }] meta {} }',
)


def read(data: bytes) -> None:
    """Raises nothing: a file is reported, or the server accepts all its checks."""
    for name in ("a.json", "a.yaml", "a.toml", "a.hcl"):
        found = combine([File.of(name, data)], "sync", "machine.invalid")
        msgspec.json.encode([found.problems, found.warnings])
        # Other HCL than Consul's is skipped with a warning.
        is_skipped = name == "a.hcl" and found.unknown and found.warnings
        assert bool(found.problems or is_skipped) == bool(found.unknown)
        assert not (found.problems and found.wanted)
        for wanted in found.wanted:
            request = registration.parse(msgspec.json.encode(wanted.body))
            assert len(request.checks) == len(wanted.body.get("checks") or ())
            assert bool(request.check) == bool(wanted.body.get("check"))
            assert not request.has_lenient_check
