"""Runs the commands and programs of a page on real replicas."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import orjson

from bench.launchers.cluster import ProcessCluster
from bench.launchers.http import ask
from tests.support.pages import TOP, Shell, blocks
from tests.support.processes.duties import listed, register

END_S = 60.0


@contextmanager
def registered(
    cluster: ProcessCluster, name: str, host: str, port: int, **fields: object
) -> Iterator[str]:
    service_id = register(cluster.urls[0], name, host, port, **fields)
    cluster.wait_caught_up()
    try:
        yield service_id
    finally:  # With what a page's commands have registered beside it.
        for one in {service_id} | listed(cluster.urls[0], name):
            ask(cluster.urls[0], f"/deregister/{one}", method="DELETE")
        cluster.wait_caught_up()


def at_this_cluster(cluster: ProcessCluster, text: str) -> str:
    """Replace the addresses of `make run`."""
    for port, replica in zip((8100, 8110, 8120), cluster, strict=True):
        text = text.replace(f"http://localhost:{port}", replica.url)
    return text


def run_lines(cluster: ProcessCluster, shell: Shell, script: str) -> list[str]:
    """Run line by line, as a person does: each replica knows what came before."""
    script = script.replace("curl ", "curl --fail --silent --show-error ")
    printed = []
    for line in at_this_cluster(cluster, script).splitlines():
        printed.append(shell.run(line, SERVICE_REGISTRY_URL=",".join(cluster.urls)))
        cluster.wait_caught_up()
    return printed


def run_program(cluster: ProcessCluster, shell: Shell, program: str) -> list[str]:
    """Run a program that finds the library, but is not in its folder."""
    file = shell.folder / "example.py"
    file.write_text(at_this_cluster(cluster, program))
    command = f"PYTHONPATH={TOP} {sys.executable} {file}"
    return shell.run(command, SERVICE_REGISTRY_URL=cluster.urls[0]).splitlines()


def documents(printed: list[str]) -> list[dict[str, Any]]:
    return [orjson.loads(text) for text in printed]


def run_every_command(cluster: ProcessCluster, shell: Shell, page: str) -> None:
    """Run a page's bash blocks as they are, beside the two services that they name."""
    assert blocks("bash", page)
    assert blocks("python", page) == [], "a Python block needs a test of its own"
    with (
        registered(cluster, "my-service", "my-service-1", 8500),
        registered(cluster, "shop", "10.0.0.7", 9000, service_id="shop-7"),
    ):
        for block in blocks("bash", page):
            run_lines(cluster, shell, block.replace("SERVICE_ID", "shop-7"))


def block_counts(page: str) -> dict[str, int]:
    """Count a page's commands and programs, so that a new one gets a test."""
    return {language: len(blocks(language, page)) for language in ("bash", "python")}
