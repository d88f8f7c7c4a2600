"""The README's service and its canary, on real replicas."""

import sys

import pytest

from tests.support.pages import TOP, Shell, block_with, blocks, replaced
from tests.support.processes.cluster import process_cluster
from tests.support.processes.ports import ReservedPorts
from tests.support.processes.waiting import wait_until

pytestmark = pytest.mark.e2e


def test_the_canary_gets_its_share_and_then_all_calls(tmp_path):
    (folder := tmp_path / "shell").mkdir()
    shell, ports, shops = Shell(folder), ReservedPorts(), []
    canary, other, caller = (ports.take() for _ in range(3))

    def answers():
        printed = (folder / f"{caller}.log").read_text()
        assert all(shop.poll() is None for shop in shops), printed[-2_000:]
        return [int(line.split()[4]) for line in printed.split("\n")[:-1]]

    def start(port, version, pause_s):
        text = replaced(program, {"sleep(0.5)": f"sleep({pause_s})"})
        (folder / f"shop{port}.py").write_text(text)
        command = f"exec {sys.executable} shop{port}.py {port} {version}"
        shops.append(shell.begin(command, folder / f"{port}.log", PYTHONPATH=str(TOP)))

    with process_cluster(tmp_path) as cluster:
        urls = {f"http://localhost:81{n}0": url for n, url in enumerate(cluster.urls)}
        program = replaced(blocks("python")[0], urls)
        put = block_with("bash", "/shop/policy")
        put = replaced(put, {"http://localhost:8100": f"--fail {cluster.urls[0]}"})
        shell.run(put)
        try:
            start(canary, "v2", 0.5)
            start(other, "", 0.5)
            start(caller, "", 0)
            wait_until(lambda: len(set(answers())) == 3, "answers of all shops")
            first = len(answers())
            wait_until(lambda: len(answers()) >= first + 2_000, "2,000 calls")
            assert 60 <= answers()[first : first + 2_000].count(canary) <= 140

            shell.run(replaced(put, {": 95}": ": 0}", ": 5}": ": 100}"}))
            wait_until(lambda: set(answers()[-200:]) == {canary}, "the new policy")
        finally:
            for shop in shops:
                shop.kill()
                shop.wait(60)
            ports.close()
