"""`make settings`: writes the tables of settings into the manual.

The rows are those of `registry config reference`. This program sorts them by subject.
"""

from pathlib import Path

from registry.commands.operate.configuration import reference_lines

PAGE = Path(__file__).parents[1] / "reference/configuration.md"
BEGIN = "<!-- `make settings` writes these tables from registry/config/table.py. -->\n"
END = "<!-- /settings -->\n"

# Heading -> its introduction, and how the names of its settings begin. A setting stands
# under the longest beginning that fits.
SUBJECTS = {
    "HTTP and logs": ("", ("bind_address", "request_", "connection_", "log_")),
    "Memory": (
        "[Sizing](../operations/sizing.md#the-memory-budget) explains them.",
        ("memory_",),
    ),
    "The cluster": (
        "[Deployment](../operations/deployment.md) shows how to set them.",
        ("cluster.",),
    ),
    "Tokens, keys and certificates": (
        "[Tokens and TLS](../operations/security.md) shows how to set them.",
        ("auth.", "tls.", "cluster.raft_key_", "cluster.raft_tls_"),
    ),
    "Leases and health checks": (
        "[Health](health.md) explains them.",
        ("service_ttl_", "health_check.", "registration."),
    ),
    "Load balancing": (
        "A service's [policy](routing.md) overrides these settings.",
        ("load_balancing.",),
    ),
    "Other protocols": (
        "See [Consul](consul.md), [DNS](dns.md) and [xDS](xds.md).",
        ("consul.", "dns.", "xds."),
    ),
    "Metrics": ("See [monitoring](../operations/monitoring.md).", ("metrics.",)),
    "SAP HANA": ("See [logs in SAP HANA](../operations/hana.md).", ("hana.",)),
}


def _beginning(row: str) -> str:
    fitting = [
        beginning
        for _, beginnings in SUBJECTS.values()
        for beginning in beginnings
        if row.startswith(f"| `{beginning}")
    ]
    assert fitting, f"SUBJECTS has no place for this setting: {row}"
    return max(fitting, key=len)


def tables() -> str:
    """Return a heading and a table for each subject."""
    header, rule, *rows = reference_lines()
    paragraphs = []
    for heading, (introduction, beginnings) in SUBJECTS.items():
        own = [row for one in beginnings for row in rows if _beginning(row) == one]
        paragraphs += f"### {heading}", introduction, "\n".join([header, rule, *own])
    return "\n\n".join(filter(None, paragraphs))


def updated_page() -> str:
    """Return the page with the present tables between its two marks."""
    before, rest = PAGE.read_text().split(BEGIN)
    _, after = rest.split(END)
    return f"{before}{BEGIN}\n{tables()}\n\n{END}{after}"


if __name__ == "__main__":
    PAGE.write_text(updated_page())
